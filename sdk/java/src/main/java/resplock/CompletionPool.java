package resplock;

import static resplock.Time.MILLISECOND;

import java.util.concurrent.BlockingQueue;
import java.util.concurrent.Executor;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.ThreadPoolExecutor;

/**
 * Completes the application's futures, and so runs their stages. Thread-safe. Its queue has at most
 * one task for each future.
 *
 * <p>A stage may wait for a future whose task is still in the queue, which would deadlock a fixed
 * pool. This one therefore adds threads whenever its queue has stalled. A ForkJoinPool would do so
 * only for some ways of waiting.
 */
final class CompletionPool implements Executor {
  private static final int THREADS = 8;
  private static final long STALL_TIMEOUT = 100 * MILLISECOND;

  private final BlockingQueue<Runnable> queue = new LinkedBlockingQueue<>();
  final ThreadPoolExecutor threads = Threads.pool("resplock-async", THREADS, queue);

  private final EventLoop.Timer stallTimer = new EventLoop.Timer();

  /** Whether the timer is set, for threads other than the event loop. */
  private volatile boolean isWatched;

  @Override
  public void execute(Runnable task) {
    queue.add(task);
    try {
      threads.prestartCoreThread();
    } catch (OutOfMemoryError _) {
      // If no other thread takes the task, the queue stalls.
    }
    if (!isWatched && !queue.isEmpty()) {
      EventLoop.execute(this::watch);
    }
  }

  private void watch() {
    if (!stallTimer.isSet() && !queue.isEmpty()) {
      isWatched = true;
      long completed = threads.getCompletedTaskCount();
      stallTimer.set(STALL_TIMEOUT, () -> checkProgress(completed));
    }
  }

  private void checkProgress(long completedBefore) {
    if (!queue.isEmpty() && threads.getCompletedTaskCount() == completedBefore) {
      addThreads();
    }
    isWatched = false; // before the queue is checked again, so that no new task is missed
    watch();
  }

  private void addThreads() {
    try {
      threads.setCorePoolSize(threads.getPoolSize() + THREADS);
      threads.prestartAllCoreThreads();
    } catch (OutOfMemoryError _) {
      // The next check tries again.
    } finally {
      threads.setCorePoolSize(THREADS); // the added threads stay until they are idle
    }
  }
}
