import java.nio.file.Files;
import java.nio.file.Path;
import java.security.KeyStore;
import java.security.cert.CertificateFactory;
import java.time.Duration;
import java.util.List;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManagerFactory;
import resplock.LockClient;

/**
 * Acquires a lock with its own SSLContext, and exits without closing anything. Arguments: URL
 * CA_FILE.
 */
final class OwnContext {
  public static void main(String[] arguments) throws Exception {
    KeyStore store = KeyStore.getInstance(KeyStore.getDefaultType());
    store.load(null, null);
    try (var file = Files.newInputStream(Path.of(arguments[1]))) {
      store.setCertificateEntry(
          "ca", CertificateFactory.getInstance("X.509").generateCertificate(file));
    }
    var trust = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
    trust.init(store);
    for (String protocol : List.of("TLSv1.2", "TLSv1.3")) {
      SSLContext context = SSLContext.getInstance(protocol);
      context.init(null, trust.getTrustManagers(), null);
      LockClient client = LockClient.builder().urls(arguments[0]).sslContext(context).build();
      client.acquire(protocol);
      // The wait connection resumes the session.
      System.out.println(protocol + " " + client.tryAcquire(protocol, Duration.ofSeconds(2)));
    }
  }
}
