import java.nio.file.Path;
import java.time.Duration;
import resplock.LockClient;

/** Takes a CA file, and then triples of URL, certificate and key. Prints the outcome of each. */
class TlsLogins {
  public static void main(String[] arguments) throws InterruptedException {
    for (int i = 1; i < arguments.length; i += 3) {
      var builder =
          LockClient.builder()
              .urls(arguments[i])
              .retryTimeout(Duration.ofSeconds(4))
              .trustedCertificates(Path.of(arguments[0]))
              .clientCertificate(Path.of(arguments[i + 1]), Path.of(arguments[i + 2]));
      try (LockClient client = builder.build()) {
        client.acquire("k").close();
        System.out.println("acquired");
      } catch (RuntimeException e) {
        System.out.println(e);
      }
    }
  }
}
