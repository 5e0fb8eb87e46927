package resplock;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.RejectedExecutionException;
import java.util.concurrent.TimeUnit;

/**
 * Blocks an application's thread until a future is done.
 *
 * <p>The future's own {@code get} and {@code join} must not wait. In a ForkJoinPool, they run other
 * queued tasks on the caller's stack. Such a task would reenter the caller's locks, or wait forever
 * for the lock that the caller is granted in the meantime.
 */
final class Blocking implements ForkJoinPool.ManagedBlocker {
  private final CountDownLatch done = new CountDownLatch(1);
  private final long timeout;

  private Blocking(CompletableFuture<?> future, long timeout) {
    this.timeout = timeout;
    future.whenComplete((_, _) -> done.countDown());
  }

  static <T> T get(CompletableFuture<T> future) throws InterruptedException, ExecutionException {
    new Blocking(future, Long.MAX_VALUE).await();
    return future.get();
  }

  /** Returns when the future is done, or after {@code timeout} nanoseconds. */
  static void awaitAtMost(CompletableFuture<?> future, long timeout) throws InterruptedException {
    new Blocking(future, timeout).await();
  }

  /** An interrupted thread keeps waiting, and stays interrupted. */
  static <T> T join(CompletableFuture<T> future) {
    var blocking = new Blocking(future, Long.MAX_VALUE);
    boolean wasInterrupted = false;
    while (!future.isDone()) {
      try {
        if (wasInterrupted) {
          blocking.block(); // a pool that is shutting down may interrupt every managed block
        } else {
          blocking.await();
        }
      } catch (InterruptedException _) {
        wasInterrupted = true;
      }
    }
    if (wasInterrupted) {
      Thread.currentThread().interrupt();
    }
    return future.join();
  }

  private void await() throws InterruptedException {
    try {
      ForkJoinPool.managedBlock(this); // the lock's holder may need a thread of the same pool
    } catch (RejectedExecutionException _) {
      block(); // the pool has no spare thread left, but the request is already under way
    }
  }

  @Override
  public boolean block() throws InterruptedException {
    var _ = done.await(timeout, TimeUnit.NANOSECONDS);
    return true;
  }

  @Override
  public boolean isReleasable() {
    return done.getCount() == 0;
  }
}
