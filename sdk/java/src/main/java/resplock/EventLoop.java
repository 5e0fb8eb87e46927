package resplock;

import static resplock.Time.MILLISECOND;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.channels.SelectionKey;
import java.nio.channels.Selector;
import java.nio.channels.SocketChannel;
import java.util.ArrayDeque;
import java.util.NavigableSet;
import java.util.Queue;
import java.util.TreeSet;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.locks.ReentrantLock;
import java.util.function.Consumer;

/**
 * The thread that owns the sockets, timers and protocol state of all clients.
 *
 * <p>It never blocks or runs application code, so an application can neither delay a renewal nor
 * close a socket with an interrupt. Other threads may call only {@link #execute}. The thread starts
 * on demand, and exits when it has no sockets or timers.
 */
final class EventLoop {
  /** Keeps a flood of new requests from starving replies and renewals. */
  private static final int MAX_TASKS_PER_TURN = 256;

  private static final Queue<Runnable> submitted = new ConcurrentLinkedQueue<>();
  private static final Queue<Runnable> deferred = new ArrayDeque<>();
  private static final NavigableSet<Timer> timers = new TreeSet<>();
  private static long timerCount;

  /** Orders submissions with the thread's start and exit. */
  private static final ReentrantLock lifecycle = new ReentrantLock();

  private static Selector selector;
  private static Thread thread;

  private EventLoop() {}

  /** A timer with at most one pending action. */
  static final class Timer implements Comparable<Timer> {
    private long dueAt;
    private long sequence;
    private Runnable action;

    /** Replaces the pending action. */
    void set(long delay, Runnable action) {
      cancel();
      this.action = action;
      dueAt = Time.now() + Math.max(delay, 0);
      sequence = timerCount++;
      timers.add(this);
    }

    void cancel() {
      assert isCurrentThread();
      if (isSet()) {
        timers.remove(this);
        action = null;
      }
    }

    boolean isSet() {
      return action != null;
    }

    @Override
    public int compareTo(Timer other) {
      return dueAt == other.dueAt
          ? Long.compare(sequence, other.sequence)
          : Long.compare(dueAt, other.dueAt);
    }
  }

  /** Runs a task on the loop. Tasks run in the order of submission. */
  static void execute(Runnable task) {
    Selector running;
    lifecycle.lock();
    try {
      if (thread == null) {
        start();
      }
      submitted.add(task);
      running = selector;
    } finally {
      lifecycle.unlock();
    }
    running.wakeup();
  }

  /** Runs a task at the end of this turn, so that it cannot reenter its caller. */
  static void defer(Runnable task) {
    assert isCurrentThread();
    deferred.add(task);
  }

  static SelectionKey register(SocketChannel channel, Runnable onReady) throws IOException {
    assert isCurrentThread();
    return channel.configureBlocking(false).register(selector, SelectionKey.OP_READ, onReady);
  }

  static boolean isCurrentThread() {
    return Thread.currentThread() == thread;
  }

  private static void start() {
    try {
      selector = Selector.open();
    } catch (IOException e) {
      throw new UncheckedIOException("failed to start resplock's event loop", e);
    }
    thread = Threads.daemon("resplock-io", EventLoop::run);
    try {
      thread.start();
    } catch (OutOfMemoryError e) {
      stop(); // so that the next call tries again
      throw e;
    }
  }

  private static void stop() {
    Transport.closeQuietly(selector);
    thread = null;
  }

  private static void run() {
    while (true) {
      try {
        boolean wasIdle = isIdle();
        poll(); // before the timers, so that a pause of this JVM does not look like a silent node
        if (wasIdle && tryStop()) {
          return;
        }
        runTimers();
        runTasks(submitted, MAX_TASKS_PER_TURN);
        runTasks(deferred, Integer.MAX_VALUE);
      } catch (IOException | RuntimeException | Error e) {
        report(e); // the other locks still need their renewals
      }
    }
  }

  private static void poll() throws IOException {
    Thread.interrupted(); // a stray interrupt would make every select return immediately
    Consumer<SelectionKey> dispatch = key -> ((Runnable) key.attachment()).run();
    long delay = timers.isEmpty() ? Threads.IDLE_TIMEOUT : Time.until(timers.first().dueAt);
    if (delay > 0 && submitted.isEmpty() && deferred.isEmpty()) {
      selector.select(dispatch, delay / MILLISECOND + 1);
    } else {
      selector.selectNow(dispatch);
    }
  }

  private static void runTimers() {
    long now = Time.now();
    while (!timers.isEmpty() && timers.first().dueAt <= now) {
      Timer timer = timers.first();
      Runnable action = timer.action;
      timer.cancel();
      action.run();
    }
  }

  private static void runTasks(Queue<Runnable> tasks, int max) {
    for (int i = 0; i < max && !tasks.isEmpty(); i++) {
      tasks.remove().run();
    }
  }

  private static boolean isIdle() {
    return timers.isEmpty()
        && deferred.isEmpty()
        && submitted.isEmpty()
        && selector.keys().isEmpty();
  }

  private static boolean tryStop() {
    lifecycle.lock();
    try {
      if (isIdle()) {
        stop();
      }
      return thread == null;
    } finally {
      lifecycle.unlock();
    }
  }

  /** Passes a failure to the uncaught exception handler, which is application code. */
  private static void report(Throwable failure) {
    try {
      Threads.WORKERS.execute(() -> {
        throw new IllegalStateException("internal error in resplock's event loop", failure);
      });
    } catch (OutOfMemoryError _) {
      // There is no way left to report it.
    }
  }
}
