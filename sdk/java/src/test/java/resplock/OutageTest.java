package resplock;

import static java.util.concurrent.TimeUnit.SECONDS;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static resplock.FakeNode.DEFAULT;
import static resplock.FakeNode.HELD;
import static resplock.FakeNode.SILENCE;

import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.Set;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.parallel.Execution;
import org.junit.jupiter.api.parallel.ExecutionMode;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/** During an outage, calls end on time, and releases continue in the background. */
@Execution(ExecutionMode.CONCURRENT) // these tests mostly wait
class OutageTest extends Fixture {
  private static final String DOWN = "-CLUSTERDOWN no leader\r\n";

  private LockClient impatientClient(FakeNode node) {
    return closing(builder(node).retryTimeout(Duration.ofMillis(500)).build());
  }

  private static void assertFailsSoon(Class<? extends LockException> type, Future<?> call) {
    assertInstanceOf(
        type, assertThrows(ExecutionException.class, () -> call.get(20, SECONDS)).getCause());
  }

  /** Waits for longer than the longest backoff. */
  private static void assertNoMoreReleases(FakeNode node) {
    letPass(300); // for a copy that is under way
    int count = node.received("RELEASE").size();
    letPass(1500);
    assertEquals(count, node.received("RELEASE").size());
  }

  @ParameterizedTest
  @ValueSource(strings = {SILENCE, DEFAULT})
  void backgroundCancellationDelaysNoCall(String hello) throws Exception {
    FakeNode node = node().on("WATCH", "-NOPERM x\r\n");
    LockClient client = impatientClient(node);
    HeldLock lock = client.acquire("k", LONG_TTL);
    node.on("HELLO", hello).on("ACQUIRE", SILENCE).on("CANCEL", SILENCE).on("RELEASE", SILENCE);
    assertThrows(ClusterUnavailableException.class, () -> client.tryAcquire("first"));
    var tryLock = new Task<>(() -> client.tryAcquire("second"));
    var acquire = client.acquireAsync("third");
    var release = lock.closeAsync();
    assertFailsSoon(ClusterUnavailableException.class, tryLock);
    assertFailsSoon(ClusterUnavailableException.class, acquire);
    assertFailsSoon(ReleaseFailedException.class, release);
  }

  @Test
  void unacknowledgedWaitEndsAfterRetryTimeout() throws Exception {
    LockClient client = impatientClient(node().on("ACQUIRE", HELD).on("WAIT", SILENCE));
    assertFailsSoon(ClusterUnavailableException.class, client.acquireAsync("k"));
  }

  @Test
  void failedReleaseIsRetriedUntilNodeReplies() throws Exception {
    var replies = new String[9]; // more than fit into the retry timeout
    Arrays.fill(replies, DOWN);
    replies[8] = DEFAULT;
    FakeNode node = node().on("RELEASE", replies);
    HeldLock lock = impatientClient(node).acquire("k", LONG_TTL);
    assertThrows(ReleaseFailedException.class, lock::close);
    lock.close();
    lock.closeAsync().get();
    node.await("RELEASE", replies.length);
    assertNoMoreReleases(node);
    assertEquals(
        Set.of(List.of("LOCK.RELEASE", "k", lock.owner(), "VERSION", "7")),
        Set.copyOf(node.received("RELEASE")));
  }

  /** A reused owner would get the same fencing token, which the retries would match. */
  @Test
  @SuppressWarnings("LockNotBeforeTry") // the test expects the unlock to fail
  void laterHoldsDoNotShareOwnerWithBackgroundRelease() throws Exception {
    FakeNode node = node().on("RELEASE", "-BUSY x\r\n");
    LockClient client = impatientClient(node);
    ReentrantDistributedLock reentrant = client.reentrantLock("k", LONG_TTL);
    reentrant.lock();
    String first = reentrant.heldLock().owner();
    assertThrows(ReleaseFailedException.class, reentrant::unlock);

    reentrant.lock();
    List<HeldLock> later =
        List.of(
            reentrant.heldLock(),
            client.acquire("k", LONG_TTL),
            impatientClient(node).acquire("k", LONG_TTL));
    later.forEach(lock -> assertNotEquals(first, lock.owner()));
    for (List<String> release : node.await("RELEASE", node.received("RELEASE").size() + 1)) {
      assertEquals(first, release.get(2));
    }
    node.on("RELEASE", DEFAULT);
    later.forEach(HeldLock::close);
  }

  @Test
  void releaseAfterMaximumHoldTimeIsRetried() throws Exception {
    FakeNode node = node().on("RELEASE", DOWN);
    LockOptions options = LONG_TTL.toBuilder().maxHold(Duration.ofMillis(1)).build();
    HeldLock lock = impatientClient(node).acquire("k", options);
    awaitLoss(lock);
    assertThrows(LockLostException.class, lock::close);
    assertThrows(LockLostException.class, lock::close);
    node.await("RELEASE", node.received("RELEASE").size() + 2);
    node.on("RELEASE", DEFAULT);
  }

  @Test
  void backgroundReleaseEndsAtLocalDeadline() throws Exception {
    FakeNode node = node().on("RELEASE", DOWN);
    HeldLock lock = impatientClient(node).acquire("k", ttl(3000));
    assertThrows(ReleaseFailedException.class, lock::close);
    int count = node.received("RELEASE").size();
    letPass(3000);
    assertTrue(node.received("RELEASE").size() > count);
    assertNoMoreReleases(node);
  }

  @Test
  void backgroundReleaseEndsWithClient() throws Exception {
    FakeNode node = node().on("RELEASE", DOWN);
    LockClient client = impatientClient(node);
    HeldLock before = client.acquire("before", LONG_TTL);
    HeldLock after = client.acquire("after", LONG_TTL);
    assertThrows(ReleaseFailedException.class, before::close);
    client.close();
    assertThrows(ReleaseFailedException.class, after::close);
    assertNoMoreReleases(node);
  }
}
