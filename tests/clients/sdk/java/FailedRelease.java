import java.time.Duration;
import resplock.LockClient;
import resplock.LockOptions;
import resplock.ReleaseFailedException;

/** Ends after a failed release, without closing its client. */
public class FailedRelease {
  public static void main(String[] urls) throws InterruptedException {
    LockClient client = LockClient.builder().urls(urls).retryTimeout(Duration.ofSeconds(3)).build();
    try {
      client.acquire("unreleased", LockOptions.builder().ttl(Duration.ofHours(1)).build()).close();
    } catch (ReleaseFailedException e) {
      System.out.println("the release failed");
    }
  }
}
