package resplock;

import static resplock.Time.MILLISECOND;
import static resplock.Time.NEVER;
import static resplock.Time.SECOND;

import java.io.IOException;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeoutException;

/**
 * One owner's claim on a lock: its local deadline, renewals and release.
 *
 * <p>A hold ends once, as released or lost. Any thread can end it, so a passed deadline is seen
 * without the event loop's help. No renewal is sent after the release.
 */
final class Hold {
  /** A shorter hold costs only its acquire and release. */
  private static final long WATCH_DELAY = 500 * MILLISECOND;

  /** The result of a release. Both fields are null after a success. */
  record Release(Exception loss, Exception failure) {
    /**
     * Throws a new exception each time, because try-with-resources cannot suppress one by itself.
     */
    void check(String name) {
      if (loss != null) {
        throw new LockLostException(name, loss);
      }
      if (failure != null) {
        throw new ReleaseFailedException(name, failure);
      }
    }

    /** Returns the result for later callers, to whom a past outage says nothing about the lock. */
    Release afterward() {
      return Failures.isFinal(failure) ? this : new Release(loss, null);
    }
  }

  final String name;
  final String owner;
  final long token;
  final long ttl;

  /** Negative if no slot was requested. */
  final int slot;

  /** Completes with the reason for the loss, or with null at the release. */
  final CompletableFuture<Exception> ended = new CompletableFuture<>();

  private final Engine engine;
  private final long maxHold;
  private final CompletableFuture<Release> released = new CompletableFuture<>();
  private final EventLoop.Timer timer = new EventLoop.Timer();
  private final EventLoop.Timer maxHoldTimer = new EventLoop.Timer();
  private Call renewal;
  private boolean isReleasing;

  /** Whether another renewal must follow the one in flight immediately. */
  private boolean needsRecheck;

  /** When the maximum hold time passes. */
  private volatile long maxHoldEnd = NEVER;

  /** No later than the time at which the server last started the TTL. */
  private volatile long ttlStart;

  private volatile Exception renewalFailure;

  Hold(
      Engine engine,
      String name,
      String owner,
      LockOptions options,
      Resp.Fields grant,
      long sentAt) {
    assert sentAt != 0;
    this.engine = engine;
    this.name = name;
    this.owner = owner;
    token = grant.integer("version");
    slot = options.hasSlot() ? (int) grant.integer("slot") : -1;
    ttl = options.ttlNanos();
    maxHold = options.maxHoldNanos();
    ttlStart = sentAt;
  }

  /** Returns how long the server cannot let the lock expire. The margin allows for clock drift. */
  long timeLeft() {
    return Time.until(ttlStart + ttl - ttl / 50 - 2 * MILLISECOND);
  }

  /** Thread-safe. */
  boolean isHeld() {
    if (!ended.isDone() && Math.min(timeLeft(), Time.until(maxHoldEnd)) <= 0) {
      expire();
    }
    return !ended.isDone();
  }

  /** Thread-safe. */
  void lose(Exception reason) {
    if (ended.complete(reason)) {
      EventLoop.execute(() -> {
        stop();
        engine.losses.log("lost the lock " + Failures.quote(name), reason);
      });
    }
  }

  /** Thread-safe. The future completes on the event loop. */
  CompletableFuture<Release> release() {
    if (isHeld()) {
      ended.complete(null); // from here on, a rejected renewal is not a loss
    }
    if (released.isDone()) {
      return released.thenApply(Release::afterward);
    }
    // Every caller submits this, so that its next acquire cannot overtake another thread's release.
    EventLoop.execute(this::sendRelease);
    return released;
  }

  /** Starts the renewals. */
  void start() {
    engine.add(this);
    if (maxHold != NEVER) {
      maxHoldEnd = Time.now() + maxHold;
      maxHoldTimer.set(maxHold, this::expire);
    }
    timer.set(
        Math.min(WATCH_DELAY, untilRenewal()),
        () -> {
          timer.set(untilRenewal(), this::renew);
          engine.watches.add(this);
        });
  }

  /** Ends a hold that the application has never seen. */
  void discard() {
    ended.complete(null);
    stop();
  }

  Call newRenewal() {
    Call call =
        newCall(
            "LOCK.RENEW", name, owner, "VERSION", Long.toString(token), "TTL", Time.millis(ttl));
    call.isWellFormed =
        value -> value instanceof Resp.Fields reply && reply.integer("version") == token;
    return call;
  }

  void recordRenewal(Outcome outcome) {
    assert outcome.wasSent() && outcome.failure() == null;
    ttlStart = outcome.sentAt(); // of the copy that was answered, which may not be the latest
    renewalFailure = null;
  }

  /**
   * Renews early, to detect a loss that no watch has covered. LOCK.CHECK would delay the renewals
   * behind it, as any read does.
   */
  void recheck() {
    if (renewal != null && renewal.isRunning()) {
      needsRecheck = true;
    } else {
      renew();
    }
  }

  private long untilRenewal() {
    return Time.until(ttlStart + ttl / 3);
  }

  /** Retries after any error, even a denied permission, until the lock is renewed or has ended. */
  private void renew() {
    if (!isHeld()) {
      return;
    }
    needsRecheck = false;
    timer.set(timeLeft(), this::expire);
    renewal = newRenewal();
    renewal.retryTimeout = NEVER;
    renewal.backoff = new Backoff(Math.min(SECOND, ttl / 12));
    renewal.isFinal = failure -> failure == null || Failures.isGone(failure);
    renewal.onFailure =
        failure -> {
          renewalFailure = failure;
          engine.failedRenewals.log(
              "failed to renew " + Failures.quote(name) + ", retrying", failure);
        };
    renewal.start(this::onRenewed);
  }

  private void onRenewed(Outcome outcome) {
    if (outcome.failure() == null) {
      recordRenewal(outcome);
      timer.set(needsRecheck ? 0 : untilRenewal(), this::renew);
    } else {
      lose(outcome.failure());
    }
  }

  /** Loses the lock for the earlier of its two deadlines, which has passed. */
  private void expire() {
    if (Time.until(maxHoldEnd) <= timeLeft()) {
      lose(new TimeoutException("its maximum hold time of " + Time.millis(maxHold) + " ms passed"));
      return;
    }
    Exception cause = renewalFailure;
    String detail = cause == null ? "" : ": " + Failures.redact(cause);
    lose(new IOException("its TTL passed without a renewal" + detail, cause));
  }

  private void stop() {
    assert ended.isDone();
    timer.cancel();
    maxHoldTimer.cancel();
    if (renewal != null) {
      renewal.stop();
    }
    engine.watches.remove(this);
    engine.remove(this);
  }

  private void sendRelease() {
    if (isReleasing) {
      return;
    }
    isReleasing = true;
    stop();
    engine.trackRelease(1);
    Exception loss = ended.join();
    Call call = newCall("LOCK.RELEASE", name, owner, "VERSION", Long.toString(token));
    if (loss == null) {
      call.deadline = Time.now() + timeLeft(); // after that, the lock expires anyway
      call.retryTimeout =
          Math.min(call.retryTimeout, Math.max(timeLeft(), Connection.REPLY_TIMEOUT));
      call.start(outcome -> {
        Exception failure = outcome.failure();
        finishRelease(call, Failures.isFinal(failure), judge(failure, call.isInDoubt()));
      });
      return;
    }
    // The server may still have the lost lock, and a release also ends its lock-delay.
    var limit = new EventLoop.Timer();
    var lost = new Release(loss, null);
    limit.set(Cleanup.CALLER_TIMEOUT, () -> finishRelease(call, false, lost));
    call.start(outcome -> {
      limit.cancel();
      finishRelease(call, Failures.isFinal(outcome.failure()), lost);
    });
  }

  private static Release judge(Exception failure, boolean isInDoubt) {
    if (Failures.isGone(failure)) {
      return new Release(isInDoubt ? null : failure, null); // an earlier copy may have succeeded
    }
    return new Release(null, failure);
  }

  private void finishRelease(Call call, boolean hasFinalReply, Release result) {
    call.stop();
    if (!hasFinalReply) {
      Cleanup.release(engine, call.words, timeLeft());
    }
    engine.trackRelease(-1);
    released.complete(result);
  }

  /** Returns a call that leaves time to try other nodes before the deadline. */
  private Call newCall(String... words) {
    var call = new Call(engine, List.of(words));
    call.patience = Math.min(ttl / 6, Connection.REPLY_TIMEOUT);
    call.priority = Connection.Priority.URGENT;
    return call;
  }
}
