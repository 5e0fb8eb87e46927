package resplock;

import static resplock.Time.NEVER;

import java.util.ArrayList;
import java.util.List;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeoutException;
import java.util.function.Supplier;

/**
 * One call of an acquire method: a series of attempts that ends with a lock or an exception.
 *
 * <p>Each attempt has a new owner and REQUEST, so a delayed command can never affect a later one.
 * An attempt whose lock does not reach the caller is canceled if it may have had any effect. The
 * first attempt does not wait, so an uncontended lock needs no wait connection.
 */
final class Acquisition {
  /** The attempts of a try-acquire whose grants keep expiring. */
  private static final int MAX_TRIES = 3;

  /** Completes on the event loop, so it must not be passed to the application. */
  final CompletableFuture<HeldLock> result = new CompletableFuture<>();

  private final Engine engine;
  private final String name;
  private final LockOptions options;
  private final boolean isTry;
  private final long deadline;
  private final EventLoop.Timer overdueTimer = new EventLoop.Timer();
  private final EventLoop.Timer queueFullTimer = new EventLoop.Timer();

  /** Null between attempts. */
  private Attempt attempt;

  /** The latest reply that found the lock taken. Once there is one, attempts wait. */
  private Resp.Fields held;

  private Backoff queueFullBackoff;
  private int expiredGrants;
  private boolean hasEnded;

  private static final class Attempt {
    final String request = UUID.randomUUID().toString();
    String owner;
    Exchange exchange;

    /** Null until the grant. */
    Hold hold;

    /** Null unless the grant was delayed. */
    Call renewal;
  }

  Acquisition(Engine engine, String name, LockOptions options, long maxWait) {
    this.engine = engine;
    this.name = name;
    this.options = options;
    isTry = maxWait == 0;
    deadline = isTry ? NEVER : Math.min(Time.now() + maxWait, NEVER);
  }

  void start() {
    if (!engine.admit(this)) {
      onClientClosed();
      return;
    }
    if (deadline != NEVER) {
      overdueTimer.set(timeLimit(), this::onOverdue);
    }
    startAttempt();
  }

  /** Undoes the acquire for a caller that will not use its result. Thread-safe. */
  CompletableFuture<Void> withdraw() {
    var done = new CompletableFuture<Void>();
    EventLoop.execute(() -> {
      end();
      undoAttempt(() -> done.complete(null));
    });
    return done;
  }

  void onClientClosed() {
    fail(new ClientClosedException(name));
  }

  /** Returns how long replies are still accepted. */
  private long timeLimit() {
    return Time.until(deadline) + Connection.REPLY_TIMEOUT;
  }

  private void startAttempt() {
    assert attempt == null && !hasEnded;
    attempt = new Attempt();
    attempt.owner = engine.settings.clientName() + ":" + attempt.request;
    var words =
        new ArrayList<>(List.of("LOCK.ACQUIRE", name, attempt.owner, "REQUEST", attempt.request));
    words.addAll(options.arguments());
    if (held == null) {
      var call = new Call(engine, words);
      call.timeLimit = timeLimit();
      attempt.exchange = call;
    } else {
      attempt.exchange = new Wait(engine, words, attempt.request);
    }
    attempt.exchange.deadline = deadline;
    attempt.exchange.isWellFormed = this::isWellFormed;
    attempt.exchange.start(this::onReply);
  }

  /**
   * Returns whether a reply has a known status and, if it is a grant, all that the caller relies
   * on.
   */
  private boolean isWellFormed(Object value) {
    if (!(value instanceof Resp.Fields reply)) {
      return false;
    }
    return switch (reply.text("status")) {
      case "held", "timeout", "lost" -> true;
      case "granted" ->
          reply.integer("version") > 0
              && (!options.hasSlot() || (reply.get("slot") instanceof Long slot && slot >= 0));
      default -> false;
    };
  }

  private void onReply(Outcome outcome) {
    if (outcome.value() instanceof Resp.Fields reply) {
      switch (reply.text("status")) {
        case "granted" -> onGranted(reply);
        case "lost" -> onExpiredGrant();
        default -> onHeld(reply);
      }
    } else if (held != null && Failures.hasCode(outcome.failure(), "QUEUEFULL")) {
      onQueueFull();
    } else {
      fail(Failures.ofAcquire(name, outcome.failure()));
    }
  }

  private void onHeld(Resp.Fields reply) {
    held = reply;
    boolean wasUnblocked = attempt.exchange instanceof Wait wait && wait.wasUnblocked();
    retryIf(!isTry && !wasUnblocked, () -> new LockHeldException(name, reply));
  }

  private void onQueueFull() {
    if (queueFullBackoff == null) {
      queueFullBackoff = new Backoff(held);
    }
    long delay = Math.min(queueFullBackoff.next(), Time.until(deadline));
    queueFullTimer.set(delay, () -> retryIf(true, () -> new LockHeldException(name, held)));
  }

  private void onGranted(Resp.Fields reply) {
    // A repeated REQUEST does not restart the TTL, so it counts from the first copy. If that was
    // long ago, as after a wait, only a renewal gives a useful deadline.
    long sentAt = attempt.exchange.firstSentAt();
    attempt.hold = new Hold(engine, name, attempt.owner, options, reply, sentAt);
    if (Time.since(sentAt) <= options.ttlNanos() / 10) {
      deliver();
    } else {
      attempt.renewal = attempt.hold.newRenewal();
      attempt.renewal.start(this::onRenewed);
    }
  }

  private void onRenewed(Outcome outcome) {
    if (outcome.failure() == null) {
      attempt.hold.recordRenewal(outcome);
      deliver();
    } else if (Failures.isGone(outcome.failure())) {
      onExpiredGrant();
    } else {
      fail(Failures.ofAcquire(name, outcome.failure()));
    }
  }

  private void deliver() {
    if (attempt.hold.timeLeft() <= 0) {
      onExpiredGrant();
      return;
    }
    attempt.hold.start();
    end();
    result.complete(new HeldLock(attempt.hold));
  }

  private void onExpiredGrant() {
    String problem = "each grant expired before its reply arrived; use a longer TTL";
    retryIf(
        !isTry || ++expiredGrants < MAX_TRIES,
        () -> new ClusterUnavailableException(name, new TimeoutException(problem)));
  }

  private void onOverdue() {
    // Between attempts, retryIf is about to notice the deadline.
    if (attempt != null) {
      Exchange pending = attempt.renewal == null ? attempt.exchange : attempt.renewal;
      fail(new ClusterUnavailableException(name, pending.lastFailure()));
    }
  }

  private void retryIf(boolean mayRetry, Supplier<LockException> otherwise) {
    undoAttempt(() -> {
      if (hasEnded) {
        return;
      }
      if (mayRetry && Time.now() < deadline) {
        startAttempt();
      } else {
        fail(otherwise.get());
      }
    });
  }

  private void fail(LockException failure) {
    end();
    undoAttempt(() -> result.completeExceptionally(failure));
  }

  private void end() {
    hasEnded = true;
    overdueTimer.cancel();
    queueFullTimer.cancel();
    engine.remove(this);
  }

  private void undoAttempt(Runnable then) {
    Attempt undone = attempt;
    attempt = null;
    if (undone == null) {
      then.run();
      return;
    }
    undone.exchange.stop();
    if (undone.renewal != null) {
      undone.renewal.stop();
    }
    if (undone.hold != null) {
      undone.hold.discard();
    } else if (!undone.exchange.isInDoubt()) {
      then.run();
      return;
    }
    // Unlike a release, this also undoes a minimum hold time, for work that never ran.
    List<String> words = List.of("LOCK.CANCEL", name, undone.owner, "REQUEST", undone.request);
    Runnable lastResort =
        undone.hold == null && undone.exchange instanceof Wait wait ? wait::disconnect : () -> {};
    Cleanup.cancel(engine, words, lastResort, then);
  }
}
