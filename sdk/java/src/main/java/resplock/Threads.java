package resplock;

import static resplock.Time.SECOND;

import java.util.concurrent.BlockingQueue;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.SynchronousQueue;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;

/**
 * The pools that run everything that may block, including all application code. Idle threads exit.
 */
final class Threads {
  static final long IDLE_TIMEOUT = 2 * SECOND;

  /**
   * Runs handshakes, lookups, loggers and loss listeners. It has no queue, so none can delay
   * another.
   */
  static final ExecutorService WORKERS =
      pool("resplock-worker", 0, Integer.MAX_VALUE, new SynchronousQueue<>());

  /** Completes the application's futures. Its queue has at most one task for each of them. */
  static final ExecutorService COMPLETIONS =
      pool("resplock-async", 8, 8, new LinkedBlockingQueue<>());

  private Threads() {}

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

  private static ExecutorService pool(
      String name, int core, int max, BlockingQueue<Runnable> queue) {
    var pool =
        new ThreadPoolExecutor(
            core, max, IDLE_TIMEOUT, TimeUnit.NANOSECONDS, queue, task -> daemon(name, task));
    pool.allowCoreThreadTimeOut(true);
    return pool;
  }
}
