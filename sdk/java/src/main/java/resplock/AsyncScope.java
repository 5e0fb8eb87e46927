package resplock;

import java.util.Objects;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.function.Function;

/**
 * Implements {@code withLockAsync}. The application cannot cancel the stages that release the lock.
 */
final class AsyncScope {
  private AsyncScope() {}

  static <T> CompletableFuture<T> run(
      CompletableFuture<HeldLock> acquire,
      Function<? super HeldLock, ? extends CompletionStage<T>> work) {
    CompletableFuture<T> result =
        acquire.newIncompleteFuture(); // ending it cancels a pending acquire
    acquire.whenCompleteAsync(
        (lock, notAcquired) -> {
          if (notAcquired == null) {
            start(lock, work)
                .thenApply(value -> Unfinished.reject(lock, value))
                .whenComplete((value, failure) -> release(lock, value, failure, result));
          } else {
            result.completeExceptionally(notAcquired);
          }
        },
        Threads.COMPLETIONS);
    return result;
  }

  /** Returns a failed future if the work throws, or returns null. */
  private static <T> CompletableFuture<T> start(
      HeldLock lock, Function<? super HeldLock, ? extends CompletionStage<T>> work) {
    return CompletableFuture.completedFuture(lock)
        .thenCompose(held -> {
          held.ensureHeld();
          return work.apply(held);
        });
  }

  private static <T> void release(
      HeldLock lock, T value, Throwable failure, CompletableFuture<T> result) {
    lock.closeAsync()
        .whenComplete((_, notReleased) -> {
          // Both failures come from dependent stages, which wrap them in a CompletionException.
          if (failure == null && notReleased == null) {
            result.complete(value);
          } else if (failure == null || notReleased == null) {
            result.completeExceptionally(failure == null ? notReleased : failure);
          } else {
            Throwable ofWork = Objects.requireNonNullElse(failure.getCause(), failure);
            result.completeExceptionally(Failures.combine(ofWork, notReleased.getCause()));
          }
        });
  }
}
