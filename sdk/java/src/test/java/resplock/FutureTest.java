package resplock;

import static java.util.concurrent.CompletableFuture.completedFuture;
import static java.util.concurrent.TimeUnit.MILLISECONDS;
import static java.util.concurrent.TimeUnit.SECONDS;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.stream.IntStream;
import org.junit.jupiter.api.AutoClose;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;
import resplock.testing.TestServer;

/** Stages that take a long time, or that wait for each other, on a real server. */
class FutureTest extends Fixture {
  @AutoClose private static final TestServer SERVER = TestServer.start();

  private final LockClient client = closing(builder().urls(SERVER.url()).build());
  private final String name = UUID.randomUUID().toString();

  @ParameterizedTest
  @ValueSource(strings = {"withLockAsync", "acquireAsync", "stage"})
  void requestIsWithdrawnBeforeFallbackRuns(String kind) throws Exception {
    HeldLock holder = client.acquire(name);
    var hasWorked = new AtomicBoolean();
    CompletableFuture<?> request =
        switch (kind) {
          case "withLockAsync" ->
              client.withLockAsync(name, _ -> completedFuture(hasWorked.getAndSet(true)));
          case "acquireAsync" -> client.acquireAsync(name);
          default -> client.acquireAsync(name).thenAccept(_ -> hasWorked.set(true));
        };
    var inFallback = new CompletableFuture<Throwable>();
    var gate = new CompletableFuture<Void>();
    closing(() -> gate.complete(null));
    request.exceptionally(failure -> {
      inFallback.complete(failure);
      gate.join();
      return null;
    });
    request.orTimeout(300, MILLISECONDS);
    assertInstanceOf(TimeoutException.class, inFallback.get());
    holder.close();
    client.tryAcquire(name, Duration.ofSeconds(10)).orElseThrow().close();
    assertFalse(hasWorked.get());
  }

  @ParameterizedTest
  @ValueSource(booleans = {true, false})
  void workKeepsLockAfterResultTimesOutOrIsCanceled(boolean timesOut) throws Exception {
    var started = new CompletableFuture<Void>();
    var work = new CompletableFuture<Void>();
    var result =
        client.withLockAsync(
            name,
            _ -> {
              started.complete(null);
              return work;
            });
    started.get();
    if (timesOut) {
      assertInstanceOf(TimeoutException.class, failureOf(result.orTimeout(1, MILLISECONDS)));
    } else {
      assertTrue(result.cancel(true));
    }
    assertTrue(client.tryAcquire(name, Duration.ofMillis(300)).isEmpty());
    assertTrue(work.complete(null));
    client.tryAcquire(name, Duration.ofSeconds(10)).orElseThrow().close();
  }

  @Test
  void stageThatHasAlreadyEndedWithdrawsNothing() throws Exception {
    HeldLock holder = client.acquire(name);
    var request = client.acquireAsync(name);
    assertFalse(request.applyToEither(completedFuture(holder), HeldLock::name).cancel(true));
    holder.close();
    try (HeldLock lock = request.get()) {
      assertTrue(request.newIncompleteFuture().cancel(true));
      assertTrue(client.tryAcquire(name).isEmpty());
    }
  }

  @ParameterizedTest
  @ValueSource(booleans = {true, false})
  void callbacksMayWaitForNestedLocks(boolean usesJoin) throws Exception {
    var futures =
        IntStream.range(0, 40)
            .mapToObj(i ->
                client.withLockAsync(
                    name + i,
                    outer -> {
                      var nested =
                          client.withLockAsync(outer.name() + "/", _ -> completedFuture(i));
                      if (!usesJoin) { // as in Reactor's block()
                        var done = new Semaphore(0);
                        nested.thenRun(done::release);
                        done.acquireUninterruptibly();
                      }
                      return completedFuture(nested.join());
                    }))
            .toList();
    for (int i = 0; i < futures.size(); i++) {
      assertEquals(i, futures.get(i).get(20, SECONDS));
    }
  }
}
