package resplock;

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

  /** The work that keeps each hold, by the lock's name. */
  private static final Map<String, Map<Hold, Object>> RUNNING = new ConcurrentHashMap<>();

  /** The release is asynchronous, so the application can exit between its work's end and that. */
  private static final ExitHook EXIT_HOOK = new ExitHook(Unfinished::releaseBeforeExit);

  private Unfinished() {}

  /**
   * If the result is still running, arranges for the release at its end, and returns true. This
   * does not wait, because the result may depend on the caller or its thread.
   *
   * @throws IllegalStateException if the result would start to run later
   */
  static boolean takesOver(HeldLock lock, Object work) {
    if (work == null || work == Thread.currentThread() || !lock.isHeld() || hasEnded(work)) {
      return false;
    } else if (work instanceof CompletionStage<?> stage) {
      stage.whenComplete((_, _) -> lock.hold.release());
    } else if (work instanceof Future<?> || work instanceof Thread || work instanceof Process) {
      Threads.runOnWorker(() -> releaseAfter(work, lock.hold));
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
    track(lock.hold, work);
    return true;
  }

  /**
   * Starts the releases of a lock whose work has ended. The application can see that end before we
   * do: a future runs its newest dependents first, and one that waits for the same lock would
   * deadlock.
   */
  static void releaseFinished(String name) {
    for (var each : RUNNING.getOrDefault(name, Map.of()).entrySet()) {
      if (hasEnded(each.getValue())) {
        each.getKey().release();
      }
    }
  }

  static void releaseAllFinished() {
    RUNNING.keySet().forEach(Unfinished::releaseFinished);
  }

  /** Work that is still running keeps its lock, which expires after the exit. */
  private static void releaseBeforeExit() {
    releaseAllFinished();
    var releases =
        RUNNING.values().stream()
            .flatMap(all -> all.keySet().stream())
            .filter(hold -> hold.ended.isDone() && hold.ended.join() == null) // not lost
            .map(Hold::release)
            .toArray(CompletableFuture<?>[]::new);
    try {
      Blocking.awaitAtMost(CompletableFuture.allOf(releases), Engine.CLOSE_TIMEOUT);
    } catch (InterruptedException _) {
      // Nothing interrupts a shutdown hook.
    }
  }

  private static void track(Hold hold, Object work) {
    EXIT_HOOK.retain();
    RUNNING.compute(
        hold.name,
        (_, known) -> {
          Map<Hold, Object> all = known == null ? new ConcurrentHashMap<>() : known;
          all.put(hold, work);
          return all;
        });
    // Not at the start of the release, or another thread's acquire could still overtake it.
    hold.ended
        .thenCompose(loss -> loss == null ? hold.released : CompletableFuture.completedFuture(null))
        .thenRun(() -> RUNNING.computeIfPresent(hold.name, (_, all) -> without(hold, all)))
        .thenRun(EXIT_HOOK::release);
  }

  private static Map<Hold, Object> without(Hold hold, Map<Hold, Object> all) {
    all.remove(hold);
    return all.isEmpty() ? null : all;
  }

  private static boolean hasEnded(Object work) {
    return switch (work) {
      // A minimal stage has no isDone, and an earlier copy is only one of its dependents.
      case CompletableFuture<?> stage -> stage.toCompletableFuture().isDone();
      case Future<?> future -> future.isDone();
      case Thread thread -> !thread.isAlive();
      case Process process -> !process.isAlive();
      default -> false;
    };
  }

  private static void releaseAfter(Object work, Hold hold) {
    try {
      switch (work) {
        case Future<?> future -> future.get();
        case Process process -> process.waitFor();
        default -> ((Thread) work).join();
      }
    } catch (ExecutionException | CancellationException | InterruptedException _) {
      // The application gets the failure from its future, and nothing interrupts a worker.
    } finally {
      hold.release();
    }
  }
}
