package resplock;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static resplock.FakeNode.HANG_UP;
import static resplock.FakeNode.HELD;
import static resplock.FakeNode.SILENCE;
import static resplock.FakeNode.SLOW;

import java.net.InetAddress;
import java.time.Duration;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.parallel.Execution;
import org.junit.jupiter.api.parallel.ExecutionMode;

/** Slow lookups, callbacks and links delay the client, but no timeout makes it start over. */
@Execution(ExecutionMode.CONCURRENT) // these tests mostly wait
class SlowNetworkTest extends Fixture {
  private LockClient clientWithSlowDns(AtomicInteger lookups, FakeNode... nodes) {
    LockClient.Builder builder = builder(nodes);
    builder.resolver =
        host -> {
          lookups.incrementAndGet();
          return new CompletableFuture<InetAddress[]>()
              .completeOnTimeout(InetAddress.getAllByName(host), 5, TimeUnit.SECONDS)
              .join();
        };
    return closing(builder.build());
  }

  /** Returns a lock from a series of calls that each give up before a connection is ready. */
  private static HeldLock acquireImpatiently(LockClient client) throws InterruptedException {
    for (int attempt = 1; ; attempt++) {
      try {
        return client.tryAcquire("k", Duration.ofMillis(1)).orElseThrow();
      } catch (ClusterUnavailableException e) {
        assertTrue(attempt < 6, e.toString());
      }
    }
  }

  @Test
  void lockSurvivesReconnectWithSlowDns() throws Exception {
    FakeNode first = node().on("ACQUIRE", HELD).on("RENEW", HANG_UP);
    FakeNode second = node();
    try (HeldLock lock = clientWithSlowDns(new AtomicInteger(), first, second).acquire("k")) {
      second.await("RENEW", 1);
      assertTrue(lock.isHeld());
    }
  }

  @Test
  void abandonedConnectionsShareOneLookup() throws Exception {
    var lookups = new AtomicInteger();
    acquireImpatiently(clientWithSlowDns(lookups, node())).close();
    assertEquals(1, lookups.get());
  }

  @Test
  void impatientCallsDoNotRestartSlowCredentials() throws Exception {
    Callable<Credentials> slow =
        () -> {
          Thread.sleep(4000);
          return new Credentials("", "x");
        };
    acquireImpatiently(closing(builder(node(), node(), node()).credentials(slow).build())).close();
  }

  @Test
  void releaseOvertakesAcquiresOnSlowLink() throws Exception {
    FakeNode node = node();
    node.bytesPerSecond = 300_000;
    LockClient client = client(node);
    HeldLock lock = client.acquire("k");
    node.on("ACQUIRE", HELD);
    LockOptions noWait = LockOptions.builder().maxWait(Duration.ZERO).build();
    var flood =
        Stream.generate(() -> client.acquireAsync("k".repeat(1000), noWait)).limit(1200).toList();
    lock.close();
    assertFalse(flood.get(flood.size() - 1).isDone());
    flood.forEach(each -> assertInstanceOf(LockHeldException.class, failureOf(each)));
    assertEquals(1, node.received("HELLO").size());
  }

  @Test
  void lateReplyOfSuspectIsUsed() throws Exception {
    FakeNode slow = node().on("RELEASE", SLOW);
    client(slow, node().on("HELLO", SILENCE)).acquire("k", ttl(3000)).close();
    assertEquals(1, slow.received("RELEASE").size());
  }
}
