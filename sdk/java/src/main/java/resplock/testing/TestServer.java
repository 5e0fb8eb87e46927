package resplock.testing;

import static java.nio.charset.StandardCharsets.ISO_8859_1;
import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.io.UncheckedIOException;
import java.net.InetAddress;
import java.net.Socket;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.Comparator;
import java.util.List;
import java.util.Queue;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.TimeUnit;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import resplock.LockClient;

/**
 * A real single-node server on a free loopback port, with a temporary data directory.
 *
 * <pre>{@code
 * try (TestServer server = TestServer.start()) {
 *   LockClient client = server.newClient();
 *   try (HeldLock lock = client.acquire("job")) {
 *     assertTrue(client.tryAcquire("job").isEmpty());
 *   }
 * }
 * }</pre>
 *
 * <p>The jar does not include the server. This class runs the program that the system property
 * {@code resplock.bin} or the environment variable {@code RESPLOCK_BIN} names, or else {@code
 * resplock} from the {@code PATH}, and needs a POSIX shell. The server exits with the JVM, even if
 * that is killed.
 */
public final class TestServer implements AutoCloseable {
  private static final Duration TIMEOUT = Duration.ofMinutes(2);
  private static final Pattern READY = Pattern.compile("ready on 127\\.0\\.0\\.1:(\\d+)\\D");

  /** Runs its arguments, and kills them at the end of stdin, which the JVM's exit also causes. */
  private static final String SUPERVISOR =
      "exec 3<&0; (read line <&3; kill -9 $$) 2>&- & exec \"$@\"";

  private final Path directory;
  private final Process process;
  private final Queue<LockClient> clients = new ConcurrentLinkedQueue<>();
  private final int port;

  private TestServer(String... flags) throws IOException, InterruptedException {
    directory = Files.createTempDirectory("resplock");
    Path log = directory.resolve("log");
    String program =
        System.getProperty(
            "resplock.bin", System.getenv().getOrDefault("RESPLOCK_BIN", "resplock"));
    var command = new ArrayList<>(List.of("sh", "-c", SUPERVISOR, "sh", program, "serve"));
    Collections.addAll(
        command, "--host=127.0.0.1", "--port=0", "--data-dir=" + directory.resolve("data"));
    Collections.addAll(command, flags);
    var builder =
        new ProcessBuilder(command).redirectErrorStream(true).redirectOutput(log.toFile());
    // The application's variables must not configure the server.
    builder.environment().keySet().removeIf(name -> name.startsWith("RESPLOCK_"));
    process = builder.start();
    try {
      port = awaitPort(log);
    } catch (IOException | InterruptedException e) {
      close();
      throw e;
    }
  }

  /**
   * Starts a server, and waits until it is ready.
   *
   * @param flags further arguments of {@code resplock serve}, such as {@code "--max-locks=10"}
   * @throws UncheckedIOException if the server does not start; the message has its output
   */
  public static TestServer start(String... flags) {
    try {
      return new TestServer(flags);
    } catch (IOException e) {
      throw new UncheckedIOException(e);
    } catch (InterruptedException e) {
      Thread.currentThread().interrupt();
      throw new IllegalStateException("interrupted while the server was starting", e);
    }
  }

  /** Returns the server's URL, as {@code redis://127.0.0.1:PORT}. */
  public String url() {
    return "redis://127.0.0.1:" + port;
  }

  /** Returns a new client with the default settings, which is closed with the server. */
  public LockClient newClient() {
    LockClient client = LockClient.create(url());
    clients.add(client);
    return client;
  }

  /**
   * Takes a lock away from its holders, to test how an application handles a loss. The holders are
   * notified asynchronously, normally within 500 ms. A lock-delay or minimum hold time stays in
   * effect. The server must not require a password.
   *
   * @return whether the lock was held
   */
  public boolean breakLock(String name) {
    String command =
        "*2\r\n$10\r\nLOCK.BREAK\r\n$" + name.getBytes(UTF_8).length + "\r\n" + name + "\r\n";
    try (var socket = new Socket(InetAddress.getByAddress(new byte[] {127, 0, 0, 1}), port)) {
      socket.setSoTimeout((int) TIMEOUT.toMillis());
      socket.getOutputStream().write(command.getBytes(UTF_8));
      String reply =
          new BufferedReader(new InputStreamReader(socket.getInputStream(), UTF_8)).readLine();
      if (reply == null || !reply.startsWith(":")) {
        throw new IOException("LOCK.BREAK failed: " + reply);
      }
      return !reply.equals(":0");
    } catch (IOException e) {
      throw new UncheckedIOException(e);
    }
  }

  /** Kills the server, and deletes its data. Further calls have no effect. */
  @Override
  public void close() {
    clients.forEach(LockClient::close);
    process.destroyForcibly().onExit().join();
    if (Files.exists(directory)) {
      try (Stream<Path> files = Files.walk(directory)) {
        for (Path file : files.sorted(Comparator.reverseOrder()).toList()) {
          Files.delete(file);
        }
      } catch (IOException e) {
        throw new UncheckedIOException(e);
      }
    }
  }

  private int awaitPort(Path log) throws IOException, InterruptedException {
    long startedAt = System.nanoTime();
    while (!process.waitFor(20, TimeUnit.MILLISECONDS)
        && System.nanoTime() - startedAt < TIMEOUT.toNanos()) {
      Matcher ready = READY.matcher(Files.readString(log, ISO_8859_1));
      if (ready.find()) {
        return Integer.parseInt(ready.group(1));
      }
    }
    throw new IOException(
        "the server did not start; if resplock is not on the PATH, set RESPLOCK_BIN. Its output:\n"
            + Files.readString(log));
  }
}
