package resplock;

import java.util.function.Consumer;

/**
 * A reference-counted shutdown hook. It is registered only while it is needed, because it keeps its
 * class loader alive after an application server has undeployed the application.
 */
final class ExitHook {
  private final Thread thread;
  private int references;

  ExitHook(Runnable task) {
    thread = Threads.daemon("resplock-exit", task);
  }

  synchronized void retain() {
    if (references++ == 0) {
      unlessExiting(Runtime.getRuntime()::addShutdownHook);
    }
  }

  synchronized void release() {
    if (--references == 0) {
      unlessExiting(Runtime.getRuntime()::removeShutdownHook);
    }
  }

  private void unlessExiting(Consumer<Thread> change) {
    try {
      change.accept(thread);
    } catch (IllegalStateException _) {
      // The hooks have already started.
    }
  }
}
