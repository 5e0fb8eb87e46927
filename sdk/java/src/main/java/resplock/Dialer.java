package resplock;

import java.io.IOException;
import java.net.InetAddress;
import java.net.InetSocketAddress;
import java.net.StandardSocketOptions;
import java.nio.channels.SelectionKey;
import java.nio.channels.Selector;
import java.nio.channels.SocketChannel;
import java.nio.channels.UnsupportedAddressTypeException;
import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.List;
import java.util.Queue;

/**
 * Opens a TCP connection to the first of several addresses that accepts it, as in RFC 8305. Blocks.
 */
final class Dialer {
  private static final long ATTEMPT_DELAY_MS = 250;

  private Dialer() {}

  /**
   * Returns a socket in blocking mode. Each attempt starts when another fails, or after a delay.
   */
  static SocketChannel connect(List<InetAddress> addresses, int port)
      throws IOException, InterruptedException {
    var attempts = new ArrayList<SocketChannel>();
    try {
      SocketChannel winner = race(new ArrayDeque<>(addresses), port, attempts);
      winner.setOption(StandardSocketOptions.TCP_NODELAY, true).configureBlocking(true);
      attempts.remove(winner);
      return winner;
    } finally {
      attempts.forEach(Transport::closeQuietly);
    }
  }

  private static SocketChannel race(
      Queue<InetAddress> untried, int port, List<SocketChannel> attempts)
      throws IOException, InterruptedException {
    int remaining = untried.size();
    try (Selector selector = Selector.open()) {
      while (!Thread.interrupted()) {
        try {
          if (!untried.isEmpty()) {
            var address = new InetSocketAddress(untried.remove(), port);
            SocketChannel channel = SocketChannel.open();
            attempts.add(channel);
            channel.configureBlocking(false);
            if (channel.connect(address)) {
              return channel;
            }
            channel.register(selector, SelectionKey.OP_CONNECT);
          }
          selector.selectedKeys().clear();
          selector.select(ATTEMPT_DELAY_MS);
          for (SelectionKey key : selector.selectedKeys()) {
            if (key.channel() instanceof SocketChannel channel && channel.finishConnect()) {
              return channel;
            }
          }
        } catch (IOException | UnsupportedAddressTypeException e) {
          if (--remaining == 0) {
            throw e;
          }
        }
      }
      throw new InterruptedException();
    }
  }
}
