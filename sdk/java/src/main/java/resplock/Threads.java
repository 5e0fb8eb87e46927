package resplock;

import static resplock.Time.MILLISECOND;
import static resplock.Time.SECOND;

import java.util.concurrent.BlockingQueue;
import java.util.concurrent.SynchronousQueue;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;

/**
 * The pools that run everything that may block, including all application code. Idle threads exit.
 */
final class Threads {
  static final long IDLE_TIMEOUT = 2 * SECOND;

  private static final long START_RETRY_DELAY = 100 * MILLISECOND;

  /**
   * Runs handshakes, lookups, loggers and loss listeners. It has no queue, so none can delay
   * another.
   */
  static final ThreadPoolExecutor WORKERS = pool("resplock-worker", 0, new SynchronousQueue<>());

  static final CompletionPool COMPLETIONS = new CompletionPool();

  private Threads() {}

  /** Runs a task on a worker: immediately, or as soon as the JVM can start a thread again. */
  static void runOnWorker(Runnable task) {
    try {
      WORKERS.execute(task);
    } catch (OutOfMemoryError _) {
      EventLoop.execute(
          () -> new EventLoop.Timer().set(START_RETRY_DELAY, () -> runOnWorker(task)));
    }
  }

  /**
   * Returns a daemon thread that retains neither the thread locals nor the class loader of its
   * creator.
   */
  static Thread daemon(String name, Runnable task) {
    var thread = new Thread(null, task, name, 0, false);
    thread.setDaemon(true);
    thread.setContextClassLoader(Threads.class.getClassLoader());
    return thread;
  }

  static ThreadPoolExecutor pool(String name, int core, BlockingQueue<Runnable> queue) {
    var pool =
        new ThreadPoolExecutor(
            core,
            Integer.MAX_VALUE,
            IDLE_TIMEOUT,
            TimeUnit.NANOSECONDS,
            queue,
            task -> daemon(name, task));
    pool.allowCoreThreadTimeOut(true);
    return pool;
  }
}
