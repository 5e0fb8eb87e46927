package resplock;

import static java.nio.charset.StandardCharsets.UTF_8;
import static resplock.Fixture.eventually;
import static resplock.Time.SECOND;

import java.io.IOException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.StandardSocketOptions;
import java.nio.channels.ServerSocketChannel;
import java.nio.channels.SocketChannel;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.TimeUnit;
import java.util.stream.Stream;

/**
 * A node that replies from a script, for the faults that a real server does not produce on demand.
 */
final class FakeNode implements AutoCloseable {
  /** The usual reply to the command. */
  static final String DEFAULT = "";

  /** Never reply on this connection again. */
  static final String SILENCE = "silence";

  /** No reply yet: the script prepends it to a later one. */
  static final String DELAYED = "delayed";

  static final String HANG_UP = "hang up";

  /** A prefix: send the rest after 700 ms. */
  static final String SLOW = "slow ";

  static final String GRANTED = "%2\r\n+status\r\n+granted\r\n+version\r\n:7\r\n";
  static final String HELD =
      """
      %8 +status +held +owner +other +version :3 +waiters :2 +retry_after_ms :60
      +backoff_initial_ms :120 +backoff_max_ms :1000 +backoff_multiplier ,2
      """
          .replaceAll("\\s", "\r\n");

  final Set<SocketChannel> connections = ConcurrentHashMap.newKeySet();

  /** The bandwidth toward this node. */
  volatile long bytesPerSecond = Long.MAX_VALUE;

  private final ServerSocketChannel listener;
  private final Map<String, List<String>> script = new ConcurrentHashMap<>();
  private final Map<String, List<List<String>>> received = new ConcurrentHashMap<>();

  FakeNode() throws IOException {
    this(InetAddress.getLoopbackAddress(), 0);
  }

  FakeNode(InetAddress address, int port) throws IOException {
    listener = ServerSocketChannel.open().bind(new InetSocketAddress(address, port));
    Threads.daemon("fake", this::accept).start();
  }

  String url() {
    return "redis://127.0.0.1:" + port();
  }

  int port() {
    return listener.socket().getLocalPort();
  }

  /**
   * Sets a command's replies, in order. The last one repeats. A command that has the option WAIT or
   * ASYNCWAIT counts under that name, and names omit "LOCK.".
   */
  FakeNode on(String command, String... replies) {
    script.put(command, List.of(replies));
    return this;
  }

  List<List<String>> received(String command) {
    return received.computeIfAbsent(command, _ -> new CopyOnWriteArrayList<>());
  }

  List<List<String>> await(String command, int count) {
    eventually(count + " of " + command, () -> received(command).size() >= count);
    return received(command);
  }

  void disconnect() {
    connections.forEach(Transport::closeQuietly);
  }

  @Override
  public void close() throws IOException {
    listener.close();
    disconnect();
  }

  private void accept() {
    try {
      while (true) {
        SocketChannel channel = listener.accept();
        connections.add(channel);
        Threads.daemon("fake", () -> serve(channel)).start();
      }
    } catch (IOException _) {
      // The test has ended.
    }
  }

  private void serve(SocketChannel channel) {
    try (channel) {
      channel.setOption(StandardSocketOptions.TCP_NODELAY, true);
      var transport = new Transport(channel);
      for (boolean isSilent = false; ; ) {
        List<String> command = ((List<?>) transport.take()).stream().map(String::valueOf).toList();
        TimeUnit.NANOSECONDS.sleep(String.join("", command).length() * SECOND / bytesPerSecond);
        String reply = nextReply(command);
        if (reply.equals(HANG_UP)) {
          return;
        }
        if (reply.startsWith(SLOW)) {
          Thread.sleep(700);
          reply = reply.substring(SLOW.length());
        }
        isSilent |= reply.equals(SILENCE);
        channel.write(UTF_8.encode(isSilent ? "" : render(command, reply)));
      }
    } catch (IOException | InterruptedException _) {
      // The client has disconnected.
    } finally {
      connections.remove(channel);
    }
  }

  private synchronized String nextReply(List<String> command) {
    String name =
        Stream.of("WAIT", "ASYNCWAIT")
            .filter(command::contains)
            .findAny()
            .orElse(command.get(0).replace("LOCK.", ""));
    List<String> replies = script.getOrDefault(name, List.of(DEFAULT));
    received(name).add(command);
    return replies.get(Math.min(received(name).size(), replies.size()) - 1);
  }

  private static String render(List<String> command, String scripted) {
    String reply = scripted.isEmpty() ? usualReply(command) : scripted.replace(DELAYED, "");
    if (!command.contains("WAIT") || reply.startsWith("-BUSY")) {
      return reply;
    }
    String push = ">4\r\n+wait\r\n+%s\r\n+%s\r\n".formatted(command.get(2), command.get(4));
    return "+WAITING\r\n" + (reply.isEmpty() ? "" : push + reply);
  }

  private static String usualReply(List<String> command) {
    return switch (command.get(0)) {
      case "LOCK.ACQUIRE", "LOCK.RENEW" -> GRANTED;
      default -> ":1\r\n";
    };
  }
}
