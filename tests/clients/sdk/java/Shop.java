import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.RestController;
import resplock.LockClient;
import resplock.LockOptions;

/**
 * A Spring Boot application with the configuration from docs/java.md. A request holds a lock until
 * the file "go" exists.
 */
@EnableAutoConfiguration
@RestController
class Shop {
  private static final LockOptions OPTIONS =
      LockOptions.builder().ttl(Duration.ofSeconds(9)).build();

  private final LockClient locks;

  Shop(LockClient locks) {
    this.locks = locks;
    locks.acquireAsync("leader"); // a wait that only the client's shutdown ends
  }

  @GetMapping("/ship")
  long ship() throws InterruptedException {
    return locks.withLock(
        "order",
        OPTIONS,
        lock -> {
          while (!Files.exists(Path.of("go"))) {
            Thread.sleep(50);
          }
          return lock.fencingToken();
        });
  }

  public static void main(String[] arguments) {
    SpringApplication.run(new Class<?>[] {Shop.class, LockConfiguration.class}, arguments);
  }
}
