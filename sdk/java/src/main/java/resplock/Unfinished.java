package resplock;

import java.util.Arrays;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.Future;

/**
 * Rejects a result of scoped work that would run after the release.
 *
 * <p>Holding the lock for such a result would be a guess: a future that has timed out is done while
 * its task still runs, and a poller never ends. The result belongs to the application, so it is not
 * stopped or closed.
 */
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

  private Unfinished() {}

  /** Returns the result, or throws if it is unfinished and the lock is still held. */
  static <T> T reject(HeldLock lock, T result) {
    if (isUnfinished(result) && lock.isHeld()) {
      throw new IllegalStateException(
          "the work returned an unfinished "
              + result.getClass().getName()
              + ", which would run without the lock; wait for it inside the work, use"
              + " withLockAsync with a stage that ends when it does, or start it after the call");
    }
    return result;
  }

  private static boolean isUnfinished(Object result) {
    return switch (result) {
      case null -> false;
      // Before Future, because isDone throws for a minimal stage.
      case CompletionStage<?> stage -> !stage.toCompletableFuture().isDone();
      case Future<?> future -> !future.isDone();
      case Thread thread -> thread.isAlive() && thread != Thread.currentThread();
      case Process process -> process.isAlive();
      default -> IS_LAZY.get(result.getClass());
    };
  }
}
