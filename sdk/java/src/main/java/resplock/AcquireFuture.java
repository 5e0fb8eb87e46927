package resplock;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;

/**
 * The future of an acquire, or a stage that is derived from it.
 *
 * <p>A stage that is canceled or times out never runs its function, and so would never close the
 * lock. Ending any stage therefore cancels the acquire, as with the futures of {@code HttpClient}.
 */
final class AcquireFuture<T> extends CompletableFuture<T> {
  /** Null in the acquire's own future. */
  private final AcquireFuture<?> root;

  private AcquireFuture(AcquireFuture<?> root) {
    this.root = root;
  }

  static CompletableFuture<HeldLock> of(Acquisition acquisition) {
    var future = new AcquireFuture<HeldLock>(null);
    future.whenComplete(
        (lock, failure) -> {
          if (lock == null || lock != acquisition.result.getNow(null)) {
            acquisition.withdraw();
          }
        });
    acquisition.result.whenCompleteAsync(
        (lock, failure) -> {
          if (failure == null) {
            future.complete(lock);
          } else {
            future.completeExceptionally(failure);
          }
        },
        Threads.COMPLETIONS);
    return future;
  }

  @Override
  public <U> CompletableFuture<U> newIncompleteFuture() {
    return new AcquireFuture<>(root == null ? this : root);
  }

  /** Hides the common pool, whose tasks {@code join} would otherwise run; see {@link Blocking}. */
  @Override
  public Executor defaultExecutor() {
    return task -> super.defaultExecutor().execute(task);
  }

  @Override
  public boolean cancel(boolean mayInterruptIfRunning) {
    return cancelRootIf(super.cancel(mayInterruptIfRunning));
  }

  @Override
  public boolean complete(T value) {
    return cancelRootIf(super.complete(value));
  }

  @Override
  public boolean completeExceptionally(Throwable failure) {
    return cancelRootIf(super.completeExceptionally(failure));
  }

  private boolean cancelRootIf(boolean hasEnded) {
    if (hasEnded && root != null) {
      root.cancel(false);
    }
    return hasEnded;
  }
}
