package resplock;

import static resplock.Time.SECOND;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Future;
import java.util.concurrent.FutureTask;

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
    quietUntil = Time.now() + INTERVAL;
    suppressed = 0;
    String message = event + ": " + Failures.redact(failure) + skipped;
    var task = new FutureTask<Void>(() -> logger.log(System.Logger.Level.WARNING, message), null);
    writing = task;
    Threads.runOnWorker(task);
  }
}
