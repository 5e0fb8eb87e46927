package resplock;

import static resplock.Time.NEVER;

import java.net.ProtocolException;
import java.util.List;
import java.util.function.Consumer;
import java.util.function.Predicate;

/**
 * An idempotent command that is repeated until it has a final reply. Subclasses decide where its
 * copies go. This class decides whether to retry, and tracks what the copies may have done.
 */
abstract class Exchange {
  final Engine engine;
  final List<String> words;
  final EventLoop.Timer timer = new EventLoop.Timer();

  // The creator may change these before the start.

  /** How long to retry, counted from the first failure. */
  long retryTimeout;

  /** No retry starts after this time, once every node has been tried. */
  long deadline = NEVER;

  Backoff backoff = new Backoff();
  Predicate<Object> isWellFormed = _ -> true;
  Consumer<Exception> onFailure = _ -> {};

  private Consumer<Outcome> onEnd;
  private long firstSentAt;
  private boolean isInDoubt;
  private int failures;
  private long failingSince;
  private Exception lastFailure;

  Exchange(Engine engine, List<String> words) {
    this.engine = engine;
    this.words = words;
    retryTimeout = engine.settings.retryTimeout();
  }

  /**
   * Sends the command. Unless it is stopped, the callback later gets a final reply, or the last
   * failure.
   */
  final void start(Consumer<Outcome> onEnd) {
    this.onEnd = onEnd;
    begin();
  }

  /** Sends no more copies, and ignores the replies to earlier ones. */
  final void stop() {
    if (isRunning()) {
      onEnd = null;
      timer.cancel();
      abandonCopies();
    }
  }

  abstract void begin();

  abstract void abandonCopies();

  final boolean isRunning() {
    return onEnd != null;
  }

  /** Returns whether a copy without a definite reply may have taken effect, or may still do so. */
  final boolean isInDoubt() {
    return isInDoubt;
  }

  final long firstSentAt() {
    return firstSentAt;
  }

  final Exception lastFailure() {
    return lastFailure == null ? engine.commands.latest().noReply() : lastFailure;
  }

  final void end(Outcome outcome) {
    Consumer<Outcome> callback = onEnd;
    stop();
    callback.accept(outcome);
  }

  final void recordSend(long now) {
    firstSentAt = firstSentAt == 0 ? now : firstSentAt;
  }

  final void recordDoubt() {
    isInDoubt = true;
  }

  /**
   * Records how a copy has ended, and closes its connection if another node might do better. A
   * malformed reply is returned as a connection failure, because the command may or may not have
   * been executed.
   */
  final Outcome assess(Outcome outcome) {
    Connection connection = outcome.connection();
    Exception failure = outcome.failure();
    if (failure == null) {
      if (isWellFormed.test(outcome.value())) {
        return outcome;
      }
      failure =
          new ProtocolException(
              "%s: malformed reply %.100s".formatted(connection, outcome.value()));
      connection.close(failure);
    }
    boolean isUndecided = Failures.hasCode(failure, "INDOUBT");
    if (outcome.wasSent() && (isUndecided || !(failure instanceof Failures.ErrorReply))) {
      recordDoubt();
    }
    // After INDOUBT, a wait only needs to be repeated: a late copy of it may have displaced it.
    boolean staysOnNode =
        Failures.hasCode(failure, "BUSY") || (isUndecided && connection.isForWaits);
    if (connection.isOpen() && !Failures.isFinal(failure) && !staysOnNode) {
      // The other commands get a failure without a code, because their outcome is unknown.
      connection.close(connection.describe(failure));
    }
    return new Outcome(connection, outcome.sentAt(), failure);
  }

  /** Schedules the next attempt, or ends the exchange if there must be none. */
  final void retry(Outcome failed, Runnable attempt) {
    long delay = backoff.next();
    boolean hasTriedAll = ++failures >= engine.settings.addressCount();
    if (!recordFailure(failed.failure(), delay) || (hasTriedAll && Time.until(deadline) < delay)) {
      end(failed);
    } else {
      timer.set(delay, attempt);
    }
  }

  /** Returns whether the retry timeout allows another attempt after the delay. */
  final boolean recordFailure(Exception failure, long delay) {
    lastFailure = failure;
    failingSince = failingSince == 0 ? Time.now() : failingSince;
    onFailure.accept(failure);
    return Time.since(failingSince) + delay <= retryTimeout;
  }

  final void forgetFailures() {
    backoff = new Backoff();
    failures = 0;
    failingSince = 0;
    lastFailure = null;
  }
}
