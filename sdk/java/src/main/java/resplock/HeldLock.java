package resplock;

import static java.util.Objects.requireNonNull;

import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;

/**
 * One acquisition of a lock. It is renewed in the background until it is closed or lost. It does
 * not belong to a thread, so any thread may close it. If it is garbage collected instead, the lock
 * is still renewed.
 *
 * <p>The lock is <em>lost</em> if it is force-released with {@code LOCK.BREAK}, if its {@linkplain
 * LockOptions.Builder#maxHold maximum hold time} passes, or if no renewal succeeds within 98% of
 * its TTL, which is before the server can let it expire. The client does not reacquire a lost lock.
 * Poll for a loss with {@link #isHeld} or {@link #ensureHeld}, or register a callback with {@link
 * #onLost}. Close a lost lock too, once the work has stopped.
 *
 * <p>A forced release is reported only after it has happened: normally within 500 ms, and at the
 * latest by the next renewal. A {@linkplain LockOptions.Builder#lockDelay lock-delay} keeps the
 * next holder out in the meantime. The JVM can also pause between a check and a write, so only the
 * {@linkplain #fencingToken fencing token} fully protects a resource.
 */
public final class HeldLock implements AutoCloseable {
  final Hold hold;

  HeldLock(Hold hold) {
    this.hold = hold;
  }

  /** Returns the lock's name. */
  public String name() {
    return hold.name;
  }

  /** Returns the unique ID under which the server knows this acquisition. */
  public String owner() {
    return hold.owner;
  }

  /**
   * Returns the fencing token, which is greater than that of every earlier grant in the cluster.
   * Send it with each write, and have the resource reject a token that is lower than one it has
   * seen:
   *
   * <pre>{@code
   * UPDATE orders SET fence = :token WHERE id = 42 AND fence <= :token
   * }</pre>
   *
   * <p>Start each transaction with that statement, <b>before reading</b>, and roll back if it
   * matches no row. Take the lock <b>outside the transaction</b>, so that the commit precedes the
   * release. Otherwise, the next holder can read the old data, and overwrite your update.
   *
   * <p>The concurrent holders of a semaphore or a shared lock have different tokens, so they cannot
   * share one fence. With {@linkplain #slot slots}, keep a fence for each slot.
   */
  public long fencingToken() {
    return hold.token;
  }

  /**
   * Returns the semaphore slot, from 0 to the limit minus 1.
   *
   * @throws IllegalStateException if the options lacked {@link LockOptions.Builder#assignSlot}
   */
  public int slot() {
    if (hold.slot < 0) {
      throw new IllegalStateException(this + " was acquired without assignSlot()");
    }
    return hold.slot;
  }

  /**
   * Returns whether the lock is neither closed nor known to be lost. This sends no command, but it
   * reads the clock, so it detects an expiry immediately after a pause.
   */
  public boolean isHeld() {
    return hold.isHeld();
  }

  /**
   * Throws unless the lock {@linkplain #isHeld is held}.
   *
   * @throws LockLostException if it was lost
   * @throws IllegalStateException if it was released
   */
  public void ensureHeld() {
    if (!isHeld()) {
      Exception reason = hold.ended.join();
      throw reason == null
          ? new IllegalStateException(this + " was released")
          : new LockLostException(name(), reason);
    }
  }

  /**
   * Adds a listener that is called once if the lock is lost before it is closed, or is already
   * lost. Each listener runs on a background thread of its own, and may block or close the lock. An
   * exception goes to the default uncaught exception handler.
   */
  public void onLost(Consumer<? super LockLostException> listener) {
    requireNonNull(listener, "listener");
    hold.ended.thenAccept(reason -> {
      if (reason != null) {
        Threads.runOnWorker(() -> listener.accept(new LockLostException(name(), reason)));
      }
    });
  }

  /**
   * Releases the lock, and waits for the server's confirmation. This also works on an interrupted
   * thread, which stays interrupted. Further calls send nothing, and report a loss or a rejection
   * again, but not an outage.
   *
   * @throws LockLostException if the lock was lost, so that another holder may have overlapped the
   *     work
   * @throws ReleaseFailedException if the release was not confirmed; the lock expires within its
   *     TTL. During an outage, the client keeps trying to release it in the background.
   */
  @Override
  public void close() {
    Blocking.join(hold.release()).check(name());
  }

  /** Like {@link #close}, but does not block. Canceling the future does not stop the release. */
  public CompletableFuture<Void> closeAsync() {
    return hold.release().thenAcceptAsync(result -> result.check(name()), Threads.COMPLETIONS);
  }

  @Override
  public String toString() {
    return "HeldLock[name=" + name() + ", token=" + fencingToken() + "]";
  }
}
