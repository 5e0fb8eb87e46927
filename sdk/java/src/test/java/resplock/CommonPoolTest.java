package resplock;

import static java.util.concurrent.CompletableFuture.runAsync;
import static java.util.concurrent.CompletableFuture.supplyAsync;
import static java.util.concurrent.TimeUnit.SECONDS;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.time.Duration;
import java.util.UUID;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.ForkJoinTask;
import java.util.stream.Stream;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import resplock.testing.TestServer;

/** Blocking calls on the threads of a ForkJoinPool, as in {@code CompletableFuture.runAsync}. */
class CommonPoolTest extends Fixture {
  @AutoClose private static final TestServer SERVER = TestServer.start();

  private final LockClient client = closing(builder().urls(SERVER.url()).build());
  private final String name = UUID.randomUUID().toString();

  @BeforeAll
  static void requireCommonPool() {
    assertSame(ForkJoinPool.commonPool(), new CompletableFuture<>().defaultExecutor());
  }

  /** On a thread of the common pool, this puts the tasks into that thread's own queue. */
  private static CompletableFuture<Void> fanOut(Runnable task) {
    return CompletableFuture.allOf(
        Stream.generate(() -> runAsync(task)).limit(50).toArray(CompletableFuture<?>[]::new));
  }

  private void lockAndUnlock(String key) {
    var lock = client.reentrantLock(key);
    lock.lock();
    try {
      assertEquals(1, lock.getHoldCount(), "entered the lock of another task");
    } finally {
      lock.unlock();
    }
  }

  @ParameterizedTest
  @ValueSource(strings = {"acquire", "lock", "join", "get", "timedGet"})
  void tasksTakeTurns(String method) throws Exception {
    Callable<Object> scoped = () -> client.withLock(name, _ -> null);
    Callable<HeldLock> get = () -> client.acquireAsync(name).get();
    Callable<HeldLock> timedGet = () -> client.acquireAsync(name).get(30, SECONDS);
    Runnable task =
        switch (method) {
          case "acquire" -> () -> ForkJoinTask.adapt(scoped).invoke();
          case "lock" -> () -> lockAndUnlock(name);
          case "get" -> () -> ForkJoinTask.adapt(get).invoke().close();
          case "timedGet" -> () -> ForkJoinTask.adapt(timedGet).invoke().close();
          default -> () -> client.acquireAsync(name).join().close();
        };
    supplyAsync(() -> fanOut(task)).get().get(30, SECONDS);
  }

  @Test
  void taskDoesNotReenterLockOfBlockedTask() throws Exception {
    var outer = client.reentrantLock(name);
    var started =
        supplyAsync(() -> {
          outer.lock();
          try {
            var rivals = fanOut(() -> lockAndUnlock(name));
            lockAndUnlock(name + "/inner");
            return rivals;
          } finally {
            outer.unlock();
          }
        });
    started.get(30, SECONDS).get(30, SECONDS);
  }

  @Test
  void waitersUseSpareThreadsAndKeepWaitingAtThreadLimit() throws Exception {
    var factory = ForkJoinPool.defaultForkJoinWorkerThreadFactory;
    var oneSpare = new ForkJoinPool(1, factory, null, false, 1, 2, 1, null, 1, SECONDS);
    closing(oneSpare::shutdown);
    HeldLock holder = client.acquire(name);
    var first = runAsync(() -> lockAndUnlock(name), oneSpare);
    var second = runAsync(() -> lockAndUnlock(name), oneSpare);
    var noWait = LockOptions.builder().maxWait(Duration.ZERO).build();
    eventually(
        "two waiters",
        () ->
            assertThrows(LockHeldException.class, () -> client.acquire(name, noWait)).waiters()
                == 2);
    holder.close();
    CompletableFuture.allOf(first, second).get(30, SECONDS);
  }
}
