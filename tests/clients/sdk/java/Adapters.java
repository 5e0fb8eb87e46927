import java.util.concurrent.CompletableFuture;
import java.util.concurrent.locks.Lock;
import net.javacrumbs.shedlock.spring.annotation.EnableSchedulerLock;
import net.javacrumbs.shedlock.spring.annotation.SchedulerLock;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.integration.support.locks.LockRegistry;
import resplock.LockClient;
import resplock.LockLostException;

/** Uses the ShedLock and Spring Integration beans from docs/java.md, and prints what happens. */
@EnableSchedulerLock(defaultLockAtMostFor = "10m")
class Adapters {
  static class Jobs {
    @SchedulerLock(name = "often")
    public void often(Runnable work) {
      work.run();
    }

    @SchedulerLock(name = "hourly", lockAtLeastFor = "5m")
    public void hourly(Runnable work) {
      work.run();
    }

    @SchedulerLock(name = "hung", lockAtMostFor = "500ms")
    public void hung(Runnable work) {
      work.run();
    }
  }

  private static Runnable print(String line) {
    return () -> System.out.println("> " + line);
  }

  private static void onOtherThread(Runnable task) {
    CompletableFuture.runAsync(task, each -> new Thread(each).start()).join();
  }

  private static void useShedLock(Jobs jobs, LockClient client) {
    jobs.often(() -> onOtherThread(() -> jobs.often(print("overlapping run"))));
    jobs.often(print("later run"));
    jobs.hourly(print("first hourly run"));
    jobs.hourly(print("second hourly run"));
    try {
      jobs.hung(() -> {
        var loss = new CompletableFuture<>();
        client.reentrantLock("hung").heldLock().onLost(loss::complete);
        loss.join();
      });
    } catch (LockLostException e) {
      print(e.getMessage()).run();
    }
  }

  private static void useRegistry(LockRegistry<?> registry) throws InterruptedException {
    Runnable tryLock =
        () -> {
          Lock lock = registry.obtain(42);
          boolean isAcquired = lock.tryLock();
          print("tryLock " + isAcquired).run();
          if (isAcquired) {
            lock.unlock();
          }
        };
    registry.executeLocked(
        42,
        () -> {
          tryLock.run();
          onOtherThread(tryLock);
        });
    onOtherThread(tryLock);
  }

  public static void main(String[] arguments) throws InterruptedException {
    try (var beans =
        new AnnotationConfigApplicationContext(
            Adapters.class, LockConfiguration.class, LockAdapters.class, Jobs.class)) {
      useShedLock(beans.getBean(Jobs.class), beans.getBean(LockClient.class));
      useRegistry(beans.getBean(LockRegistry.class));
    }
  }
}
