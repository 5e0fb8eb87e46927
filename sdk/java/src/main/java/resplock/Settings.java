package resplock;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.util.List;
import java.util.Map;
import javax.net.ssl.SSLContext;

/** A client's validated configuration. {@code credentials} is null if the URLs have the login. */
record Settings(
    List<Node> nodes,
    String clientName,
    CredentialsCallback credentials,
    TlsSource tls,
    System.Logger logger,
    long retryTimeout,
    long waitRefreshInterval,
    boolean prefersLeader,
    long leaderCheckInterval) {
  static final String DEFAULT_CLIENT_NAME = defaultClientName();

  /** Supplies the TLS context for a new connection. It may block. */
  interface TlsSource {
    SSLContext context() throws IOException, GeneralSecurityException;
  }

  Node nodeAfter(Node node) {
    return nodes.get((nodes.indexOf(node) + 1) % nodes.size());
  }

  /** Returns how many dials reach every known address, given that the URLs take turns. */
  int addressCount() {
    int most = 1;
    for (Node node : nodes) {
      most = Math.max(most, node.addresses().size());
    }
    return most * nodes.size();
  }

  private static String defaultClientName() {
    String main = System.getProperty("sun.java.command", "java").split(" ", 2)[0];
    // The file name of a jar, or the simple name of a class.
    String program = main.replaceFirst(main.endsWith(".jar") ? ".*[/\\\\]" : ".*[./]", "");
    String name = (program + "@" + hostName()).replaceAll("[^!-~]", "_");
    return name.substring(0, Math.min(name.length(), 64));
  }

  /** Avoids {@code InetAddress.getLocalHost}, which waits for DNS. */
  private static String hostName() {
    try (var reader = Files.newBufferedReader(Path.of("/proc/sys/kernel/hostname"))) {
      return reader.readLine();
    } catch (IOException _) {
      Map<String, String> variables = System.getenv();
      return variables.getOrDefault(
          "HOSTNAME", variables.getOrDefault("COMPUTERNAME", "localhost"));
    }
  }
}
