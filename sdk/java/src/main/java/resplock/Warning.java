package resplock;

import static resplock.Time.SECOND;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;

/**
 * Logs one kind of failure at a limited rate. The logger runs on a worker, so it cannot hold up a
 * renewal.
 */
final class Warning {
  private static final long INTERVAL = 10 * SECOND;

  private final System.Logger logger;
  private Future<?> writing = CompletableFuture.completedFuture(null);
  private long quietUntil;
  private long suppressed;

  Warning(System.Logger logger) {
    this.logger = logger;
  }

  void log(String event, Exception failure) {
    if (Time.now() < quietUntil || !writing.isDone()) {
      suppressed++;
      return;
    }
    String skipped = suppressed == 0 ? "" : " (" + suppressed + " similar warnings suppressed)";
    String message = event + ": " + Failures.redact(failure) + skipped;
    quietUntil = Time.now() + INTERVAL;
    suppressed = 0;
    // Deferred, so that a failure to start a thread cannot abort the caller's retry.
    EventLoop.defer(() -> writing = Threads.WORKERS.submit(() -> write(message)));
  }

  private void write(String message) {
    logger.log(System.Logger.Level.WARNING, message);
  }
}
