package resplock;

import static java.util.concurrent.CompletableFuture.completedFuture;
import static java.util.concurrent.TimeUnit.SECONDS;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.Semaphore;
import java.util.concurrent.ThreadFactory;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.parallel.Isolated;

/**
 * While the JVM cannot start a thread, notifications are late, but none is dropped. Nothing depends
 * on the application's pools.
 */
@Isolated
class ThreadShortageTest extends Fixture {
  /** Makes the pool fail to start a thread three times. */
  private void starve(ThreadPoolExecutor pool) {
    eventually("the idle threads to exit", () -> pool.getPoolSize() == 0);
    ThreadFactory factory = pool.getThreadFactory();
    closing(() -> pool.setThreadFactory(factory));
    var failures = new AtomicInteger(3);
    pool.setThreadFactory(task ->
        failures.getAndDecrement() <= 0
            ? factory.newThread(task)
            : new Thread(task) {
              @Override
              public synchronized void start() {
                throw new OutOfMemoryError("unable to create native thread");
              }
            });
  }

  @Test
  void lossInterruptsWork() throws Exception {
    FakeNode node = node();
    LockClient client = client(node);
    var work =
        new Task<>(() -> {
          client.runWithLock("k", ttl(3000), _ -> new CountDownLatch(1).await());
          return null;
        });
    node.await("RENEW", 1);
    starve(Threads.WORKERS);
    node.on("RENEW", "-NOTHELD x\r\n");
    eventually("the work to end", work::isDone);
    assertInstanceOf(LockLostException.class, failureOf(work));
    eventually("the warning", () -> warnings.toString().contains("lost the lock"));
  }

  @Test
  void locksWorkWhileCommonPoolIsFull() throws Exception {
    var gate = new Semaphore(0); // unlike a join, it does not make the pool add a thread
    int tasks = 1000;
    closing(() -> gate.release(tasks));
    for (int i = 0; i < tasks; i++) {
      ForkJoinPool.commonPool().execute(gate::acquireUninterruptibly);
    }
    FakeNode node = node();
    LockClient client = client(node);
    client.runWithLock("k", ttl(3000), _ -> node.await("RENEW", 1));
    assertEquals(1, client.withLockAsync("k", _ -> completedFuture(1)).get(20, SECONDS));
    assertEquals(2, node.received("RELEASE").size());
    assertTrue(ForkJoinPool.commonPool().hasQueuedSubmissions());
  }

  @Test
  void futureCompletes() throws Exception {
    starve(Threads.COMPLETIONS.threads);
    try (HeldLock lock = client(node()).acquireAsync("k").get(20, SECONDS)) {
      assertTrue(lock.isHeld());
    }
  }
}
