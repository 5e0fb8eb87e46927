package resplock;

import java.io.IOException;
import java.net.InetAddress;
import java.util.Comparator;
import java.util.List;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;

/**
 * What a client has learned about one URL. Thread-safe.
 *
 * <p>A host name may list several servers, so this remembers which address to try first: a hung
 * server still accepts TCP connections, and would otherwise get all of them.
 *
 * <p>A lookup does not belong to a connection. If a connection is abandoned, the next one joins the
 * same lookup, so no timeout makes slow DNS start over.
 */
final class Node {
  interface Resolver {
    InetAddress[] lookUp(String host) throws IOException;
  }

  final NodeUrl url;

  private final Resolver resolver;
  private List<InetAddress> addresses = List.of();
  private Future<?> lookup;
  private long freshUntil;

  Node(NodeUrl url, Resolver resolver) {
    this.url = url;
    this.resolver = resolver;
  }

  /** Looks the host up, and returns its addresses, best first. Blocks. */
  List<InetAddress> resolve() throws IOException, InterruptedException {
    try {
      currentLookup().get();
    } catch (ExecutionException e) {
      throw new IOException("DNS lookup failed: " + e.getCause().getMessage(), e.getCause());
    }
    return addresses();
  }

  synchronized List<InetAddress> addresses() {
    return addresses;
  }

  /** Makes an address the last choice. Null has no effect. */
  synchronized void avoid(InetAddress address) {
    addresses = sorted(addresses, Comparator.comparing(each -> each.equals(address)));
  }

  /** Makes an address the first choice. Null has no effect. */
  synchronized void prefer(InetAddress address) {
    addresses = sorted(addresses, Comparator.comparing(each -> !each.equals(address)));
  }

  private synchronized Future<?> currentLookup() {
    if (lookup == null || (lookup.isDone() && Time.now() > freshUntil)) {
      long startedAt = Time.now();
      lookup =
          Threads.WORKERS.submit(() -> {
            update(List.of(resolver.lookUp(url.host())), startedAt);
            return null;
          });
    }
    return lookup;
  }

  private synchronized void update(List<InetAddress> found, long startedAt) {
    // Known addresses keep their order.
    addresses = sorted(found, Comparator.comparingInt(addresses::indexOf));
    // The client may be trying another URL now, so the result of a slow lookup has to last a while.
    freshUntil = Time.now() + Math.min(2 * Time.since(startedAt), Connection.STALL_TIMEOUT);
  }

  private static List<InetAddress> sorted(List<InetAddress> all, Comparator<InetAddress> order) {
    return all.stream().distinct().sorted(order).toList();
  }
}
