package resplock;

import static java.util.Objects.requireNonNull;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ForkJoinTask;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.BooleanSupplier;

/**
 * The future of an acquire, or a stage that is derived from it.
 *
 * <p>A stage that is canceled or times out never runs its function, and so would never close the
 * lock. Ending any stage therefore cancels the acquire, as with the futures of {@code HttpClient}.
 * The request is withdrawn first, because the stage's dependents may run for a long time.
 */
final class AcquireFuture<T> extends CompletableFuture<T> {
  /** What all stages of one acquire share. */
  private static final class Request {
    final Acquisition acquisition;
    final AcquireFuture<HeldLock> future = new AcquireFuture<>(this);

    /** Set by the first of two rivals: the delivery of the result, and a stage that is ending. */
    final AtomicBoolean isDecided = new AtomicBoolean();

    Request(Acquisition acquisition) {
      this.acquisition = acquisition;
    }

    void deliver(HeldLock lock, Throwable failure) {
      if (isDecided.getAndSet(true)) {
        return;
      }
      if (failure != null) {
        future.completeExceptionally(failure);
      } else if (!future.complete(lock)) {
        acquisition.withdraw();
      }
    }

    /** Returns false if the result is being delivered, or the request is already withdrawn. */
    boolean withdraw() {
      if (isDecided.getAndSet(true)) {
        return false;
      }
      acquisition.withdraw();
      return true;
    }
  }

  private final Request request;

  private AcquireFuture(Request request) {
    this.request = request;
  }

  static CompletableFuture<HeldLock> of(Acquisition acquisition) {
    var request = new Request(acquisition);
    // For the methods that bypass the overrides, such as completeAsync.
    request.future.whenComplete((_, _) -> request.withdraw());
    acquisition.result.whenCompleteAsync(request::deliver, Threads.COMPLETIONS);
    return request.future;
  }

  @Override
  public <U> CompletableFuture<U> newIncompleteFuture() {
    return new AcquireFuture<>(request);
  }

  @Override
  public T join() {
    return wouldRunOtherTasks() ? Blocking.join(this) : super.join();
  }

  @Override
  public T get() throws InterruptedException, ExecutionException {
    return wouldRunOtherTasks() ? Blocking.get(this) : super.get();
  }

  @Override
  public T get(long timeout, TimeUnit unit)
      throws InterruptedException, ExecutionException, TimeoutException {
    if (!wouldRunOtherTasks()) {
      return super.get(timeout, unit);
    }
    Blocking.awaitAtMost(this, unit.toNanos(timeout));
    if (!isDone()) {
      throw new TimeoutException();
    }
    return super.get();
  }

  /** Returns whether the inherited waits are unsafe; see {@link Blocking}. */
  private boolean wouldRunOtherTasks() {
    return !isDone() && ForkJoinTask.inForkJoinPool();
  }

  @Override
  public boolean cancel(boolean mayInterruptIfRunning) {
    return end(() -> super.cancel(mayInterruptIfRunning));
  }

  @Override
  public boolean complete(T value) {
    return end(() -> super.complete(value));
  }

  @Override
  public boolean completeExceptionally(Throwable failure) {
    requireNonNull(failure, "failure");
    return end(() -> super.completeExceptionally(failure));
  }

  private boolean end(BooleanSupplier completion) {
    boolean hasWithdrawn = !isDone() && request.withdraw();
    boolean hasEnded = completion.getAsBoolean();
    // Last, or this stage would end with the cancellation instead of its own result.
    if ((hasWithdrawn || hasEnded) && !request.future.isDone()) {
      request.future.cancel(false);
    }
    return hasEnded;
  }
}
