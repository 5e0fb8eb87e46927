package resplock;

import static resplock.Time.MINUTE;
import static resplock.Time.NEVER;
import static resplock.Time.SECOND;

import java.util.List;

/**
 * A cancellation or release that is retried in the background, to free a lock that has no holder.
 * It ends with a final reply, at its time limit, or when the client has closed.
 *
 * <p>A late copy is harmless, because the command names an owner that is never used again.
 */
final class Cleanup {
  /** How long a caller waits to clean up what would expire anyway. */
  static final long CALLER_TIMEOUT = SECOND;

  /** The server remembers a REQUEST for this long, so a later cancellation is useless. */
  private static final long CANCEL_TIMEOUT = 10 * MINUTE;

  private final Engine engine;
  private final Call call;
  private final Runnable onFailure;
  private final EventLoop.Timer limitTimer = new EventLoop.Timer();
  private final EventLoop.Timer callerTimer = new EventLoop.Timer();
  private Runnable resumeCaller;

  private Cleanup(Engine engine, List<String> words, Runnable onFailure) {
    this.engine = engine;
    this.onFailure = onFailure;
    call = new Call(engine, words);
    call.patience = CALLER_TIMEOUT;
    call.retryTimeout = NEVER;
  }

  /**
   * Withdraws a request that the server may have queued, may have granted, or may receive later.
   * The caller waits only briefly, but a frozen node may execute the request when it resumes.
   */
  static void cancel(Engine engine, List<String> words, Runnable onFailure, Runnable resumeCaller) {
    var cleanup = new Cleanup(engine, words, onFailure);
    cleanup.resumeCaller = resumeCaller;
    cleanup.callerTimer.set(CALLER_TIMEOUT, resumeCaller);
    cleanup.start(engine.isClosing() ? Engine.CLOSE_TIMEOUT : CANCEL_TIMEOUT);
  }

  /** Repeats a release that got no final reply, until the lock is about to expire anyway. */
  static void release(Engine engine, List<String> words, long timeLeft) {
    if (timeLeft > 0 && !engine.isClosing()) {
      new Cleanup(engine, words, () -> {}).start(timeLeft);
    }
  }

  void giveUp() {
    call.stop();
    end(false);
  }

  private void start(long timeLimit) {
    if (engine.admit(this)) {
      limitTimer.set(timeLimit, this::giveUp);
      call.start(outcome -> end(outcome.failure() == null));
    } else {
      giveUp();
    }
  }

  private void end(boolean hasSucceeded) {
    limitTimer.cancel();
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
