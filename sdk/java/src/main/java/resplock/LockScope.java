package resplock;

import java.util.concurrent.locks.ReentrantLock;

/**
 * One call of {@code withLock}, which interrupts its thread if the lock is lost.
 *
 * <p>That interrupt never outlives the call. Nested scopes share the thread's interrupt status, so
 * an inner one leaves it set if an outer lock is lost too.
 */
final class LockScope implements AutoCloseable {
  private static final ThreadLocal<LockScope> INNERMOST = new ThreadLocal<>();

  private final Thread thread = Thread.currentThread();
  private final LockScope outer = INNERMOST.get();
  private final ReentrantLock mutex = outer == null ? new ReentrantLock() : outer.mutex;
  private boolean isClosed;
  private boolean isLost;
  private boolean ownsInterrupt;

  private LockScope() {}

  static <T, E extends Exception> T run(HeldLock lock, LockClient.Work<T, E> work)
      throws E, InterruptedException {
    T result;
    var scope = new LockScope();
    try (scope) {
      INNERMOST.set(scope);
      lock.onLost(_ -> scope.interrupt());
      lock.ensureHeld();
      result = Unfinished.reject(lock, work.call(lock));
    } catch (Throwable failure) {
      scope.releaseAfter(failure, lock);
      throw failure;
    }
    lock.close();
    return result;
  }

  /** Releases the lock, and throws if a loss takes precedence over the work's failure. */
  @SuppressWarnings("ReferenceEquality") // combine returns one of its arguments
  private void releaseAfter(Throwable failure, HeldLock lock) {
    try {
      lock.close();
    } catch (LockException e) {
      if (Failures.combine(failure, e) == e) {
        if (failure instanceof InterruptedException && !ownsInterrupt) {
          thread.interrupt(); // or the application's own interrupt would be swallowed
        }
        throw e;
      }
    }
  }

  private void interrupt() {
    mutex.lock();
    try {
      if (!isClosed) {
        isLost = true;
        ownsInterrupt = !thread.isInterrupted();
        thread.interrupt();
      }
    } finally {
      mutex.unlock();
    }
  }

  @Override
  public void close() {
    INNERMOST.set(outer);
    mutex.lock();
    try {
      isClosed = true;
      if (ownsInterrupt) {
        Thread.interrupted();
      }
      for (LockScope scope = outer; isLost && scope != null; scope = scope.outer) {
        if (scope.isLost && !thread.isInterrupted()) {
          scope.interrupt();
        }
      }
    } finally {
      mutex.unlock();
    }
  }
}
