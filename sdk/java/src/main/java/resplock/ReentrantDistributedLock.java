package resplock;

import java.time.Duration;
import java.util.Optional;
import java.util.concurrent.CompletionException;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.Condition;
import java.util.concurrent.locks.Lock;

/**
 * A distributed lock as a {@link Lock} that is reentrant per thread, like Redisson's {@code RLock}
 * and Curator's {@code InterProcessMutex}.
 *
 * <pre>{@code
 * ReentrantDistributedLock lock = client.reentrantLock("orders/42");
 * lock.lock();
 * try {
 *   storage.write(order, lock.heldLock().fencingToken());
 * } finally {
 *   lock.unlock();
 * }
 * }</pre>
 *
 * <p>All instances from one client with the same name share a thread's hold count. Only the
 * outermost acquisition contacts the server, and its options apply. A thread with the exclusive
 * lock may reenter it as shared, but an upgrade throws {@link IllegalStateException} instead of
 * deadlocking.
 *
 * <p>The locking methods throw the unchecked exceptions of {@link LockClient#acquire(String,
 * LockOptions)}. A loss does not interrupt the thread: use {@link #heldLock} to notice it.
 * Reentering a lost lock throws {@link LockLostException}, and so does its last {@link #unlock}.
 *
 * <table class="striped">
 * <caption>Differences from Redisson</caption>
 * <tr><th>Redisson<th>This class
 * <tr><td>A lease time<td>{@link LockOptions.Builder#maxHold}. Without it, the lock is renewed
 *     until it is unlocked, even if its thread exits.
 * <tr><td>{@code isHeldByCurrentThread()}<td>{@link #getHoldCount} guards an unlock, and
 *     {@code heldLock().isHeld()} checks for a loss.
 * <tr><td>Downgrading a write lock<td>The lock stays exclusive until the last unlock.
 * </table>
 */
public final class ReentrantDistributedLock implements Lock {
  /** One thread's hold. Only that thread uses it. */
  static final class Entry {
    private final HeldLock lock;
    private final LockOptions options;
    private int count = 1;

    private Entry(HeldLock lock, LockOptions options) {
      this.lock = lock;
      this.options = options;
    }
  }

  private final LockClient client;
  private final String name;
  private final LockOptions options;

  ReentrantDistributedLock(LockClient client, String name, LockOptions options) {
    this.client = client;
    this.name = name;
    this.options = options;
  }

  /**
   * Waits for the lock. An interrupted thread keeps its queue position, and stays interrupted.
   *
   * @throws LockHeldException if the options' {@link LockOptions.Builder#maxWait} has passed
   */
  @Override
  public void lock() {
    lockUninterruptibly(options.maxWaitNanos());
  }

  /** Like {@link #lock}, but an interrupt withdraws the request. */
  @Override
  public void lockInterruptibly() throws InterruptedException {
    if (!reenterInterruptibly()) {
      enter(client.acquire(name, options));
    }
  }

  /** Acquires the lock if it is free, or if this thread holds it. */
  @Override
  public boolean tryLock() {
    try {
      lockUninterruptibly(0);
      return true;
    } catch (LockHeldException _) {
      return false;
    }
  }

  /**
   * Waits up to this time instead of the options' {@code maxWait}, and returns whether it was
   * acquired.
   */
  @Override
  public boolean tryLock(long time, TimeUnit unit) throws InterruptedException {
    if (reenterInterruptibly()) {
      return true;
    }
    Optional<HeldLock> lock =
        client.tryAcquire(name, Duration.ofNanos(unit.toNanos(time)), options);
    lock.ifPresent(this::enter);
    return lock.isPresent();
  }

  /**
   * Decrements the hold count, and {@linkplain HeldLock#close releases} the lock at zero. The count
   * is zero even if the release throws.
   *
   * @throws IllegalMonitorStateException if this thread's hold count is already zero
   * @throws LockLostException if the lock was lost
   * @throws ReleaseFailedException if the release was not confirmed
   */
  @Override
  public void unlock() {
    Entry entry = ownEntry();
    if (--entry.count == 0) {
      client.reentrantHolds.get().remove(name);
      entry.lock.close();
    }
  }

  /**
   * Returns this thread's acquisition, for its fencing token and loss notification. Do not close
   * it.
   *
   * @throws IllegalMonitorStateException if this thread's hold count is zero
   */
  public HeldLock heldLock() {
    return ownEntry().lock;
  }

  /**
   * Returns how many times this thread must still call {@link #unlock}. A loss does not change the
   * count. To check for a loss, use {@code heldLock().isHeld()}.
   */
  public int getHoldCount() {
    Entry entry = client.reentrantHolds.get().get(name);
    return entry == null ? 0 : entry.count;
  }

  /** Throws {@link UnsupportedOperationException}. */
  @Override
  public Condition newCondition() {
    throw new UnsupportedOperationException("distributed locks have no conditions");
  }

  @Override
  public String toString() {
    return "ReentrantDistributedLock[name=" + name + "]";
  }

  private void lockUninterruptibly(long maxWaitNanos) {
    if (!reenter()) {
      try {
        enter(Blocking.join(client.start(name, options, maxWaitNanos).result));
      } catch (CompletionException e) {
        throw Failures.unwrap(e);
      }
    }
  }

  private void enter(HeldLock lock) {
    client.reentrantHolds.get().put(name, new Entry(lock, options));
  }

  private boolean reenterInterruptibly() throws InterruptedException {
    if (Thread.interrupted()) {
      throw new InterruptedException();
    }
    return reenter();
  }

  private boolean reenter() {
    Entry entry = client.reentrantHolds.get().get(name);
    if (entry == null) {
      return false;
    }
    if (!entry.options.covers(options)) {
      throw new IllegalStateException(
          "this thread holds \"%s\" with %s; unlock it before requesting %s"
              .formatted(name, entry.options, options));
    }
    entry.lock.ensureHeld();
    entry.count = Math.incrementExact(entry.count);
    return true;
  }

  private Entry ownEntry() {
    Entry entry = client.reentrantHolds.get().get(name);
    if (entry == null) {
      throw new IllegalMonitorStateException("this thread has not locked " + Failures.quote(name));
    }
    return entry;
  }
}
