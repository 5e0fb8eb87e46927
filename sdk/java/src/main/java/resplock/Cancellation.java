package resplock;

import static resplock.Time.MINUTE;
import static resplock.Time.SECOND;

import java.util.List;

/**
 * Withdraws a request that the server may have queued, may have granted, or may receive later.
 *
 * <p>The caller waits briefly, and the retries then continue in the background: a frozen node may
 * execute the request when it resumes, and no client would release that lock.
 */
final class Cancellation {
  /** How long a caller waits to clean up what would expire anyway. */
  static final long CLEANUP_TIMEOUT = SECOND;

  /** The server remembers a REQUEST for this long, so a later cancellation is useless. */
  private static final long RETRY_TIMEOUT = 10 * MINUTE;

  private final Engine engine;
  private final Call call;
  private final Runnable onFailure;
  private final Runnable resumeCaller;
  private final EventLoop.Timer callerTimer = new EventLoop.Timer();

  Cancellation(Engine engine, List<String> words, Runnable onFailure, Runnable resumeCaller) {
    this.engine = engine;
    this.onFailure = onFailure;
    this.resumeCaller = resumeCaller;
    call = new Call(engine, words);
    call.patience = CLEANUP_TIMEOUT;
    call.retryTimeout = engine.isClosing() ? Engine.CLOSE_TIMEOUT : RETRY_TIMEOUT;
  }

  void start() {
    callerTimer.set(CLEANUP_TIMEOUT, resumeCaller);
    if (engine.admit(this)) {
      call.start(outcome -> end(outcome.failure() == null));
    } else {
      giveUp();
    }
  }

  void giveUp() {
    call.stop();
    end(false);
  }

  private void end(boolean hasSucceeded) {
    engine.remove(this);
    if (!hasSucceeded) {
      onFailure.run();
    }
    if (callerTimer.isSet()) {
      callerTimer.cancel();
      resumeCaller.run();
    }
  }
}
