package resplock;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static resplock.Time.MILLISECOND;
import static resplock.Time.NEVER;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.nio.channels.SocketChannel;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Consumer;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.Test;
import resplock.testing.TestServer;

/** Interrupts, futures and the reentrant view, on a real server. */
class ServerTest extends Fixture {
  private static final LockOptions SHARED = LockOptions.builder().shared().build();
  private static final LockOptions NO_WAIT = LockOptions.builder().maxWait(Duration.ZERO).build();

  @AutoClose private static final TestServer SERVER = TestServer.start();

  private final LockClient client = closing(builder().urls(SERVER.url()).build());
  private final String name = UUID.randomUUID().toString();

  private void awaitWaiters(int count) {
    eventually(
        count + " waiters",
        () ->
            assertThrows(LockHeldException.class, () -> client.acquire(name, NO_WAIT)).waiters()
                == count);
  }

  private void assertFree() throws InterruptedException {
    client.tryAcquire(name).orElseThrow().close();
  }

  private static void awaitInterrupt() {
    eventually("an interrupt", Thread.currentThread()::isInterrupted);
  }

  @Test
  void refreshedWaitKeepsItsPosition() throws Exception {
    LockClient.Builder refreshing = builder().urls(SERVER.url());
    refreshing.waitRefreshNanos = 50 * MILLISECOND;
    HeldLock holder = client.acquire(name);
    var first = closing(refreshing.build()).acquireAsync(name);
    awaitWaiters(1);
    var second = client.acquireAsync(name);
    assertEquals(Optional.empty(), client.tryAcquire(name, Duration.ofMillis(500)));
    holder.close();
    first.get().close();
    second.get().close();
    assertTrue(first.get().fencingToken() < second.get().fencingToken());
  }

  @Test
  void interruptWithdrawsWait() throws Exception {
    try (HeldLock holder = client.acquire(name)) {
      var waiter = new Task<>(() -> client.acquire(name));
      awaitWaiters(1);
      waiter.thread.interrupt();
      assertInstanceOf(InterruptedException.class, failureOf(waiter));
    }
    assertFree();
  }

  @Test
  void endingAnyStageWithdrawsWait() throws Exception {
    List<Consumer<CompletableFuture<HeldLock>>> endings =
        List.of(
            future -> future.cancel(false),
            future -> future.completeOnTimeout(null, 1, TimeUnit.MILLISECONDS),
            future -> future.thenAccept(HeldLock::close).cancel(true),
            future ->
                future
                    .copy()
                    .thenCompose(HeldLock::closeAsync)
                    .orTimeout(1, TimeUnit.MILLISECONDS));
    try (HeldLock holder = client.acquire(name)) {
      for (var ending : endings) {
        var future = client.acquireAsync(name);
        awaitWaiters(1);
        ending.accept(future);
        awaitWaiters(0);
      }
    }
  }

  @Test
  void withdrawalUndoesGrantAndItsMinimumHoldTime() throws Exception {
    Acquisition acquisition =
        client.start(name, LockOptions.builder().minHold(Duration.ofHours(1)).build(), NEVER);
    HeldLock unseen = acquisition.result.get();
    acquisition.withdraw().get();
    assertFalse(unseen.isHeld());
    assertFree();
  }

  @Test
  void cancellationsThatRaceGrantsLeakNoLock() throws Exception {
    for (int round = 0; round < 100; round++) {
      var future = client.acquireAsync(name, LONG_TTL);
      var task = new Task<>(() -> client.withLock(name, LONG_TTL, HeldLock::fencingToken));
      LockSupport.parkNanos(round * MILLISECOND / 5);
      task.thread.interrupt();
      if (!future.cancel(true)) {
        future.get().close();
      }
      task.thread.join();
    }
    client.tryAcquire(name, Duration.ofSeconds(8)).orElseThrow().close();
  }

  @Test
  void interruptedThreadReleasesWithoutDisconnecting() throws Exception {
    try (HeldLock lock = client.acquire(name)) {
      LeakTest.sdkThreads().forEach(Thread::interrupt);
      Thread.currentThread().interrupt();
    }
    assertTrue(Thread.interrupted());
    assertFree();
    assertFalse(warnings.toString().contains("Closed"), warnings.toString());
  }

  @Test
  void withLockPassesOnResultsAndExceptions() throws Exception {
    assertEquals(name, client.withLock(name, HeldLock::name));
    assertThrows(IOException.class, () -> client.withLock(name, _ -> Files.size(Path.of(name))));
    assertFree();
  }

  @Test
  void lossInterruptsWorkAndThenThrows() {
    var loss =
        assertThrows(
            LockLostException.class,
            () ->
                client.runWithLock(
                    name,
                    _ -> {
                      assertTrue(SERVER.breakLock(name));
                      new CountDownLatch(1).await();
                    }));
    assertInstanceOf(InterruptedException.class, loss.getSuppressed()[0]);
    assertFalse(Thread.interrupted());
  }

  @Test
  void innerLossKeepsInterruptOfOuterLoss() {
    LockClient.VoidWork<RuntimeException> loseBoth =
        inner -> {
          SERVER.breakLock(inner.name());
          assertThrows(InterruptedException.class, new CountDownLatch(1)::await);
          SERVER.breakLock(name);
          awaitInterrupt();
        };
    assertThrows(
        LockLostException.class,
        () ->
            client.runWithLock(
                name,
                _ -> {
                  assertThrows(
                      LockLostException.class, () -> client.runWithLock(name + "/inner", loseBoth));
                  assertTrue(Thread.currentThread().isInterrupted());
                }));
    assertFalse(Thread.interrupted());
  }

  @Test
  void lossKeepsInterruptOfApplication() throws Exception {
    LockClient losing = client(node().on("RELEASE", "-NOTHELD x\r\n"));
    assertThrows(
        LockLostException.class,
        () ->
            losing.runWithLock(
                name,
                _ -> {
                  throw new InterruptedException();
                }));
    assertTrue(Thread.interrupted());
  }

  @Test
  void asyncWorkReleasesWhateverItsOutcome() throws Exception {
    assertEquals(
        name, client.withLockAsync(name, lock -> CompletableFuture.supplyAsync(lock::name)).get());
    var rejection = new IllegalStateException("the executor is full");
    assertEquals(
        rejection,
        failureOf(
            client.withLockAsync(
                name,
                _ -> {
                  throw rejection;
                })));
    assertInstanceOf(NullPointerException.class, failureOf(client.withLockAsync(name, _ -> null)));
    assertFree();
    Throwable loss =
        failureOf(
            client.withLockAsync(
                name,
                _ -> {
                  SERVER.breakLock(name);
                  return CompletableFuture.failedFuture(rejection);
                }));
    assertEquals(rejection, assertInstanceOf(LockLostException.class, loss).getSuppressed()[0]);
  }

  @Test
  void canceledAsyncWorkLeavesQueueOrKeepsLockUntilItEnds() throws Exception {
    var started = new CompletableFuture<HeldLock>();
    var work = new CompletableFuture<Void>();
    var running =
        client.withLockAsync(
            name,
            lock -> {
              started.complete(lock);
              return work;
            });
    HeldLock lock = started.get();
    running.cancel(true);
    var waiting = client.withLockAsync(name, _ -> work);
    awaitWaiters(1);
    waiting.cancel(true);
    awaitWaiters(0);
    assertTrue(lock.isHeld());
    work.complete(null);
    client.acquire(name).close();
  }

  @Test
  void viewsAreReentrantPerThread() throws Exception {
    ReentrantDistributedLock view = client.reentrantLock(name);
    view.lockInterruptibly();
    assertTrue(client.reentrantLock(name, SHARED).tryLock());
    view.unlock();
    assertFalse(new Task<>(() -> view.tryLock() || view.tryLock(50, TimeUnit.MILLISECONDS)).get());
    assertInstanceOf(
        IllegalMonitorStateException.class,
        failureOf(new Task<>(Executors.callable(view::unlock))));
    view.unlock();
    assertFree();
  }

  @Test
  void viewRejectsUpgradeAndReentryOfLostLock() {
    ReentrantDistributedLock reader = client.reentrantLock(name, SHARED);
    assertTrue(reader.tryLock());
    assertThrows(IllegalStateException.class, client.reentrantLock(name)::lock);
    SERVER.breakLock(name);
    eventually("the loss", () -> !reader.heldLock().isHeld());
    assertThrows(LockLostException.class, reader::lock);
    assertEquals(1, reader.getHoldCount());
    assertThrows(LockLostException.class, reader::unlock);
    assertEquals(0, reader.getHoldCount());
  }

  @Test
  void viewKeepsWaitingAfterInterrupt() throws Exception {
    ReentrantDistributedLock view = client.reentrantLock(name);
    HeldLock holder = client.acquire(name);
    var waiter =
        new Task<>(() -> {
          view.lock();
          try {
            return Thread.currentThread().isInterrupted();
          } finally {
            view.unlock();
          }
        });
    awaitWaiters(1);
    waiter.thread.interrupt();
    holder.close();
    assertTrue(waiter.get());
  }

  @Test
  void reachedQuotaIsNamed() throws Exception {
    var port = Integer.parseInt(SERVER.url().replaceAll(".*:", ""));
    try (var channel =
        SocketChannel.open(new InetSocketAddress(InetAddress.getLoopbackAddress(), port))) {
      var admin = new Transport(channel);
      admin.enqueue(List.of("ACL SETUSER app on >x ~* +@all max-locks=1".split(" ")));
      admin.flush();
      assertEquals("OK", admin.take());
    }
    String url = SERVER.url().replace("//", "//app:x@");
    LockClient limited = closing(builder().urls(url).retryTimeout(Duration.ofMillis(100)).build());
    try (HeldLock lock = limited.acquire(name)) {
      assertContains(
          "is limited to 1 locks",
          assertThrows(ClusterUnavailableException.class, () -> limited.acquire(name + "/2")));
    }
  }

  @Test
  void serverThatCannotStartReportsItsOutput() {
    assertContains(
        "--no-such-flag",
        assertThrows(UncheckedIOException.class, () -> TestServer.start("--no-such-flag")));
  }
}
