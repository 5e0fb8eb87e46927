package resplock;

import static java.util.Objects.requireNonNull;

import java.io.IOException;
import java.util.concurrent.Callable;
import java.util.concurrent.Semaphore;

/** Contains the failures of the application's credentials callback. Runs on worker threads. */
final class CredentialsCallback {
  /** Bounds the threads that a callback can tie up if it hangs and ignores interrupts. */
  private final Semaphore running = new Semaphore(16);

  private final Callable<Credentials> callback;

  CredentialsCallback(Callable<Credentials> callback) {
    this.callback = callback;
  }

  Credentials call() throws IOException, InterruptedException {
    running.acquire();
    try {
      return requireNonNull(callback.call(), "the callback returned null");
    } catch (Exception | Error e) {
      // This message is logged, so it omits the cause, which may quote a secret.
      throw new IOException("the credentials callback failed", e);
    } finally {
      running.release();
    }
  }
}
