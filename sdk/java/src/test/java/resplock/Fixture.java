package resplock;

import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static resplock.Time.MILLISECOND;
import static resplock.Time.MINUTE;

import java.io.IOException;
import java.time.Duration;
import java.util.ArrayDeque;
import java.util.List;
import java.util.ResourceBundle;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.concurrent.FutureTask;
import java.util.concurrent.locks.LockSupport;
import java.util.function.BooleanSupplier;
import java.util.function.Consumer;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterEach;

/**
 * The base of the tests. It closes what a test has opened, and fails the test after an internal
 * error.
 */
abstract class Fixture {
  static final LockOptions LONG_TTL = ttl(600_000);

  final List<String> warnings = new CopyOnWriteArrayList<>();
  private final List<Throwable> uncaught = new CopyOnWriteArrayList<>();
  private final ArrayDeque<AutoCloseable> resources = new ArrayDeque<>();

  Fixture() {
    Thread.setDefaultUncaughtExceptionHandler((_, error) -> uncaught.add(error));
  }

  @AfterEach
  final void closeResources() throws Exception {
    while (!resources.isEmpty()) {
      resources.pop().close();
    }
    if (!uncaught.isEmpty()) {
      throw new AssertionError("a background thread failed", uncaught.get(0));
    }
  }

  final <T extends AutoCloseable> T closing(T resource) {
    resources.push(resource);
    return resource;
  }

  final FakeNode node() throws IOException {
    return closing(new FakeNode());
  }

  final LockClient.Builder builder(FakeNode... nodes) {
    return LockClient.builder()
        .urls(Stream.of(nodes).map(FakeNode::url).toList())
        .logger(new SinkLogger(warnings::add));
  }

  final LockClient client(FakeNode... nodes) {
    return closing(builder(nodes).build());
  }

  static LockOptions ttl(long millis) {
    return LockOptions.builder().ttl(Duration.ofMillis(millis)).build();
  }

  static void eventually(String what, BooleanSupplier condition) {
    for (long start = Time.now();
        !condition.getAsBoolean();
        LockSupport.parkNanos(10 * MILLISECOND)) {
      assertTrue(Time.since(start) < MINUTE, "timed out waiting for " + what);
    }
  }

  /** Waits for a deadline of the client, or to show that nothing happens. */
  static void letPass(long millis) {
    long start = Time.now();
    eventually(millis + " ms", () -> Time.since(start) > millis * MILLISECOND);
  }

  static LockLostException awaitLoss(HeldLock lock) throws Exception {
    var loss = new CompletableFuture<LockLostException>();
    lock.onLost(loss::complete);
    return loss.get();
  }

  static void assertContains(String expected, Throwable actual) {
    assertTrue(actual.getMessage().contains(expected), actual.toString());
  }

  static Throwable failureOf(Future<?> future) {
    return assertThrows(ExecutionException.class, future::get).getCause();
  }

  /** Blocks the event loop until the result is closed. */
  static AutoCloseable pauseLoop() {
    var paused = new CompletableFuture<Void>();
    var resumed = new CompletableFuture<Void>();
    EventLoop.execute(() -> {
      paused.complete(null);
      resumed.join();
    });
    paused.join();
    return () -> resumed.complete(null);
  }

  /** A task on a thread of its own. */
  static final class Task<T> extends FutureTask<T> {
    final Thread thread = Threads.daemon("task", this);

    Task(Callable<T> body) {
      super(body);
      thread.start();
    }
  }

  record SinkLogger(Consumer<String> sink) implements System.Logger {
    @Override
    public String getName() {
      return "test";
    }

    @Override
    public boolean isLoggable(Level level) {
      return true;
    }

    @Override
    public void log(Level level, ResourceBundle bundle, String message, Throwable error) {
      sink.accept(message + error);
    }

    @Override
    public void log(Level level, ResourceBundle bundle, String message, Object... values) {
      sink.accept(message);
    }
  }
}
