import java.time.Duration;
import java.util.Collections;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import resplock.HeldLock;
import resplock.LockClient;
import resplock.ReentrantDistributedLock;

/** Uses every blocking method from virtual threads that compete for one lock. */
final class VirtualThreads {
  private static int count;

  public static void main(String[] urls) throws Exception {
    try (var threads = Executors.newVirtualThreadPerTaskExecutor()) {
      LockClient client = threads.submit(() -> LockClient.create(urls)).get();
      Callable<Void> task = () -> compete(client);
      for (Future<Void> each : threads.invokeAll(Collections.nCopies(100, task))) {
        each.get();
      }
      try (HeldLock lock = client.acquire("counter")) {
        threads.invokeAll(List.of(task), 200, TimeUnit.MILLISECONDS); // interrupts the wait
      }
      threads.submit(client::close).get();
      System.out.println("count " + count);
    }
  }

  private static Void compete(LockClient client) throws InterruptedException {
    client.runWithLock("counter", lock -> increment());
    try (HeldLock lock = client.tryAcquire("counter", Duration.ofMinutes(5)).orElseThrow()) {
      increment();
    }
    ReentrantDistributedLock view = client.reentrantLock("counter");
    view.lock();
    increment();
    view.unlock();
    return null;
  }

  private static void increment() throws InterruptedException {
    int before = count;
    Thread.sleep(1);
    count = before + 1;
  }
}
