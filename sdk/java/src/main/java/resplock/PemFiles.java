package resplock;

import static java.nio.charset.StandardCharsets.ISO_8859_1;

import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.KeyStore;
import java.security.PrivateKey;
import java.security.cert.Certificate;
import java.security.cert.CertificateException;
import java.security.cert.CertificateFactory;
import java.util.List;
import java.util.regex.MatchResult;
import java.util.regex.Pattern;
import javax.net.ssl.KeyManager;
import javax.net.ssl.KeyManagerFactory;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManager;
import javax.net.ssl.TrustManagerFactory;

/**
 * Builds a TLS context from PEM files. It keeps the context, and so its sessions, until a file
 * changes.
 */
final class PemFiles implements Settings.TlsSource {
  private static final Pattern CERTIFICATE =
      Pattern.compile("-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----");

  private record Loaded(List<String> texts, SSLContext context) {}

  private final Path caFile;
  private final Path certificateFile;
  private final Path keyFile;
  private volatile Loaded loaded;

  /** Either the CA or the certificate and its key may be null. */
  PemFiles(Path caFile, Path certificateFile, Path keyFile) {
    this.caFile = caFile;
    this.certificateFile = certificateFile;
    this.keyFile = keyFile;
    try {
      context();
    } catch (IOException | GeneralSecurityException e) {
      throw new IllegalArgumentException("failed to load the TLS files: " + e, e);
    }
  }

  @Override
  public SSLContext context() throws IOException, GeneralSecurityException {
    String authorities = read(caFile);
    String chain = read(certificateFile);
    String key = read(keyFile);
    List<String> texts = List.of(authorities, chain, key);
    if (loaded == null || !loaded.texts.equals(texts)) {
      SSLContext context = SSLContext.getInstance("TLS");
      context.init(
          keyFile == null ? null : keyManagers(chain, key),
          caFile == null ? null : trustManagers(authorities),
          null);
      loaded = new Loaded(texts, context);
    }
    return loaded.context;
  }

  private TrustManager[] trustManagers(String authorities)
      throws IOException, GeneralSecurityException {
    KeyStore store = emptyStore();
    for (Certificate each : certificates(authorities, caFile)) {
      store.setCertificateEntry("ca" + store.size(), each);
    }
    var factory = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
    factory.init(store);
    return factory.getTrustManagers();
  }

  private KeyManager[] keyManagers(String chainText, String keyText)
      throws IOException, GeneralSecurityException {
    Certificate[] chain = certificates(chainText, certificateFile);
    PrivateKey key = PemKey.parse(keyText, keyFile, chain[0].getPublicKey());
    char[] password = {}; // the store exists only in memory
    KeyStore store = emptyStore();
    store.setKeyEntry("client", key, password, chain);
    var factory = KeyManagerFactory.getInstance(KeyManagerFactory.getDefaultAlgorithm());
    factory.init(store, password);
    return factory.getKeyManagers();
  }

  private static Certificate[] certificates(String text, Path file) throws CertificateException {
    // The JDK's parser fails on a byte order mark, and on other blocks, such as the key.
    List<String> blocks = CERTIFICATE.matcher(text).results().map(MatchResult::group).toList();
    if (blocks.isEmpty()) {
      throw new CertificateException(file + " has no PEM certificate");
    }
    byte[] bytes = String.join("\n", blocks).getBytes(ISO_8859_1);
    return CertificateFactory.getInstance("X.509")
        .generateCertificates(new ByteArrayInputStream(bytes))
        .toArray(Certificate[]::new);
  }

  private static KeyStore emptyStore() throws IOException, GeneralSecurityException {
    KeyStore store = KeyStore.getInstance(KeyStore.getDefaultType());
    store.load(null, null);
    return store;
  }

  private static String read(Path file) throws IOException {
    return file == null ? "" : Files.readString(file, ISO_8859_1);
  }
}
