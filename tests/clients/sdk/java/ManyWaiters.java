import java.lang.management.ManagementFactory;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicInteger;
import resplock.HeldLock;
import resplock.LockClient;

/**
 * Holds the lock "hot" until the file "go" exists, while COUNT futures wait for it. Then passes it
 * through all of them, and prints how many threads the SDK has had at most. Arguments: URL CA_FILE
 * COUNT.
 */
final class ManyWaiters {
  public static void main(String[] arguments) throws Exception {
    var threads = ManagementFactory.getThreadMXBean();
    int before = threads.getThreadCount();
    var holders = new AtomicInteger();
    try (var client =
        LockClient.builder()
            .urls(arguments[0])
            .trustedCertificates(Path.of(arguments[1]))
            .build()) {
      HeldLock first = client.acquire("hot");
      var waiters = new ArrayList<CompletableFuture<Void>>();
      while (waiters.size() < Integer.parseInt(arguments[2])) {
        waiters.add(
            client
                .acquireAsync("hot")
                .thenCompose(HeldLock::closeAsync)
                .thenRun(holders::incrementAndGet));
      }
      while (!Files.exists(Path.of("go"))) {
        Thread.sleep(100);
      }
      first.close();
      waiters.forEach(CompletableFuture::join);
    }
    System.out.println(
        holders + " holders, " + (threads.getPeakThreadCount() - before) + " threads");
  }
}
