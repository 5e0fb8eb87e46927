package resplock;

import static java.util.concurrent.TimeUnit.SECONDS;
import static org.junit.jupiter.api.Assertions.assertEquals;

import java.io.File;
import java.net.URISyntaxException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.FutureTask;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

/** What becomes of the lock for returned work if the JVM exits without closing the client. */
class ExitTest extends Fixture {
  @ParameterizedTest
  @CsvSource({"future, 1", "task, 1", "running, 0", "expired, 0"})
  void onlyFinishedWorkIsReleasedAtExit(String kind, int releases) throws Exception {
    FakeNode node = node();
    String java = ProcessHandle.current().info().command().orElseThrow();
    String path = location(LockClient.class) + File.pathSeparator + location(Program.class);
    Process child =
        new ProcessBuilder(java, "-cp", path, Program.class.getName(), node.url(), kind).start();
    assertEquals(0, child.waitFor());
    assertEquals(releases, node.received("RELEASE").size());
  }

  private static Path location(Class<?> type) throws URISyntaxException {
    return Path.of(type.getProtectionDomain().getCodeSource().getLocation().toURI());
  }

  static final class Program {
    private Program() {}

    static void main(String[] arguments) throws InterruptedException {
      LockClient client = LockClient.create(arguments[0]);
      if (arguments[1].equals("task")) {
        var task =
            new FutureTask<Integer>(() -> 0) {
              @Override
              public Integer get() {
                return new CompletableFuture<Integer>().join(); // a worker that wakes up too late
              }
            };
        client.withLock("job", _ -> task).run();
      } else if (arguments[1].equals("expired")) {
        var ttl = Duration.ofSeconds(2);
        var options = LockOptions.builder().ttl(ttl).build();
        var _ = client.withLock("job", options, _ -> new CompletableFuture<Integer>());
        // As in a frozen process, the hook runs before the event loop notices the expiry.
        EventLoop.execute(() -> new CompletableFuture<>().completeOnTimeout(0, 3, SECONDS).join());
        Thread.sleep(ttl);
      } else {
        var work = client.withLock("job", _ -> new CompletableFuture<Integer>());
        if (arguments[1].equals("future")) {
          work.thenRun(() -> System.exit(0)); // runs before the dependent that releases
          work.complete(0);
        }
      }
      System.exit(0);
    }
  }
}
