package resplock;

import java.lang.ref.WeakReference;
import java.util.Arrays;
import java.util.Map;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.stream.BaseStream;

/** Keeps the result of a scoped call from running without its lock. */
final class Unfinished {
  private static final ClassValue<Boolean> IS_LAZY =
      new ClassValue<>() {
        @Override
        protected Boolean computeValue(Class<?> type) {
          return switch (type.getName()) {
            case "java.util.stream.BaseStream",
                "java.util.concurrent.Flow$Publisher",
                "org.reactivestreams.Publisher" ->
                true;
            default ->
                (type.getSuperclass() != null && get(type.getSuperclass()))
                    || Arrays.stream(type.getInterfaces()).anyMatch(this::get);
          };
        }
      };

  /** The work that keeps each hold. A strong reference would hide the leak of a dropped future. */
  private static final Map<Hold, WeakReference<Object>> RUNNING = new ConcurrentHashMap<>();

  private Unfinished() {}

  /**
   * If the result is still running, arranges for the release at its end, and returns true. This
   * does not wait, because the result may depend on the caller or its thread.
   *
   * @throws IllegalStateException if the result would start to run later
   */
  static boolean takesOver(HeldLock lock, Object result) {
    if (result == null || !lock.isHeld()) {
      return false;
    }
    // A minimal CompletionStage is a Future without isDone.
    Object work =
        result instanceof CompletableFuture<?> stage ? stage.toCompletableFuture() : result;
    if (work instanceof Future<?> future && future.isDone()) {
      return false;
    } else if (work instanceof CompletionStage<?> stage) {
      stage.whenComplete((value, failure) -> lock.closeAsync());
    } else if (work instanceof Future<?>
        || (work instanceof Thread thread
            && thread.isAlive()
            && thread != Thread.currentThread())) {
      Threads.runOnWorker(() -> releaseAfter(work, lock));
    } else if (IS_LAZY.get(work.getClass())) {
      if (work instanceof BaseStream<?, ?> stream) {
        stream.close();
      }
      throw new IllegalStateException(
          "the work returned a stream or a publisher, which would run without the lock;"
              + " consume it inside the work, or convert it to a future");
    } else {
      return false;
    }
    Hold hold = lock.hold;
    RUNNING.put(hold, new WeakReference<>(work));
    // Not at the start of the release, or another thread's acquire could still overtake it.
    hold.released.thenRun(() -> RUNNING.remove(hold));
    return true;
  }

  /**
   * Starts the releases for work that has ended. The application can see that end before we do: a
   * future runs its newest dependents first, and one that waits for the same lock would deadlock.
   */
  static void releaseFinished() {
    if (RUNNING.isEmpty()) {
      return; // the map never shrinks, so even an empty one can be slow to iterate
    }
    RUNNING.forEach(
        (hold, reference) -> {
          Object work = reference.get();
          if (work == null) {
            RUNNING.remove(hold);
          } else if (work instanceof Future<?> future
              ? future.isDone()
              : work instanceof Thread thread && !thread.isAlive()) {
            hold.release();
          }
        });
  }

  private static void releaseAfter(Object work, HeldLock lock) {
    try {
      if (work instanceof Future<?> future) {
        future.get();
      } else {
        ((Thread) work).join();
      }
    } catch (ExecutionException | CancellationException | InterruptedException e) {
      // The application gets the failure from its future, and nothing interrupts a worker.
    } finally {
      lock.closeAsync();
    }
  }
}
