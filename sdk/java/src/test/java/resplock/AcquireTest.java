package resplock;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static resplock.FakeNode.DEFAULT;
import static resplock.FakeNode.DELAYED;
import static resplock.FakeNode.GRANTED;
import static resplock.FakeNode.HANG_UP;
import static resplock.FakeNode.HELD;
import static resplock.FakeNode.SILENCE;
import static resplock.FakeNode.SLOW;
import static resplock.Time.MILLISECOND;

import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.Optional;
import java.util.OptionalLong;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

class AcquireTest extends Fixture {
  private static final String LOST = "%1\r\n+status\r\n+lost\r\n";

  @ParameterizedTest
  @ValueSource(
      strings = {
        HANG_UP,
        SILENCE,
        "-INDOUBT x\r\n",
        "-MOVED 0 x\r\n",
        "_\r\n",
        "%1\r\n+status\r\n+granted\r\n"
      })
  void failureRepeatsRequestOnNextNode(String failure) throws Exception {
    FakeNode first = node().on("ACQUIRE", failure);
    FakeNode second = node();
    try (HeldLock lock = client(first, second).acquire("k")) {
      assertEquals(7, lock.fencingToken());
      assertEquals(first.received("ACQUIRE"), second.received("ACQUIRE"));
    }
  }

  @Test
  void outageIsNotReportedAsHeldLock() throws Exception {
    FakeNode node = node().on("ACQUIRE", "-CLUSTERDOWN no leader\r\n");
    LockClient client = closing(builder(node).retryTimeout(Duration.ofMillis(100)).build());
    assertContains(
        "no leader", assertThrows(ClusterUnavailableException.class, () -> client.tryAcquire("k")));
  }

  @ParameterizedTest
  @ValueSource(strings = {"HELLO", "SELECT", "ACQUIRE"})
  void rejectionIsNotRetried(String command) throws Exception {
    FakeNode node = node().on(command, "-NOPERM x\r\n");
    LockClient client = closing(LockClient.create(node.url() + "/3"));
    var error = assertThrows(CommandRejectedException.class, () -> client.acquire("k"));
    assertEquals("NOPERM", error.code());
    assertTrue(Arrays.toString(error.getStackTrace()).contains("rejectionIsNotRetried"));
    assertEquals(1, node.received(command).size());
  }

  @ParameterizedTest
  @ValueSource(strings = {"-WRONGPASS invalid\r\n", "-ERR unknown command HELLO 3 AUTH S3cret\r\n"})
  void rejectedLoginWithoutPasswordMentionsColon(String reply) throws Exception {
    FakeNode node = node().on("HELLO", reply);
    LockClient client = closing(builder().urls(node.url().replace("//", "//S3cret@")).build());
    var error = assertThrows(CommandRejectedException.class, () -> client.acquire("k"));
    assertContains("redis://:PASSWORD@", error);
    assertTrue(reply.startsWith("-" + error.code() + " "));
    assertFalse((error + " " + warnings).contains("S3cret"));
    assertEquals(List.of("AUTH", "S3cret", ""), node.received("HELLO").get(0).subList(2, 5));
  }

  @Test
  void wrongPasswordDoesNotMentionColon() throws Exception {
    String url = node().on("HELLO", "-WRONGPASS invalid\r\n").url().replace("//", "//app:x@");
    LockClient client = closing(LockClient.create(url));
    assertContains(
        "WRONGPASS invalid",
        assertThrows(CommandRejectedException.class, () -> client.acquire("k")));
  }

  @ParameterizedTest
  @ValueSource(strings = {"-ERR Syntax error\r\n", "%1\r\n+server\r\n+redis\r\n"})
  void unsupportedServerGetsNoAcquire(String reply) throws Exception {
    FakeNode node = node().on("ASYNCWAIT", reply);
    assertContains(
        "0.12.0 or later",
        assertThrows(UnsupportedServerException.class, () -> client(node).acquire("k")));
    assertEquals(List.of(), node.received("ACQUIRE"));
  }

  @Test
  void expiredGrantsAreRetriedWithNewOwners() throws Exception {
    FakeNode node = node().on("ACQUIRE", LOST);
    assertContains(
        "longer TTL",
        assertThrows(ClusterUnavailableException.class, () -> client(node).tryAcquire("k")));
    assertEquals(
        3, node.received("ACQUIRE").stream().map(words -> words.get(2)).distinct().count());
  }

  @Test
  void ttlCountsFromFirstCopy() throws Exception {
    FakeNode node =
        node().on("ACQUIRE", SLOW + "-INDOUBT x\r\n", GRANTED, HELD).on("RENEW", "-NOTHELD x\r\n");
    assertEquals(Optional.empty(), client(node).tryAcquire("k", ttl(5000)));
  }

  @Test
  void grantIsNotReturnedAfterItsDeadline() throws Exception {
    FakeNode node = node().on("ACQUIRE", SLOW, HELD).on("RENEW", SLOW);
    assertEquals(Optional.empty(), client(node).tryAcquire("k", ttl(500)));
    node.await("CANCEL", 1);
  }

  @ParameterizedTest
  @ValueSource(strings = {"-BUSY x\r\n", "-INDOUBT x\r\n"})
  void waitIsRepeatedOnSameConnection(String failure) throws Exception {
    FakeNode node = node().on("ACQUIRE", HELD).on("WAIT", failure, GRANTED);
    client(node).acquire("k").close();
    assertEquals(node.received("WAIT").get(0), node.received("WAIT").get(1));
    assertEquals(2, node.received("ASYNCWAIT").size());
  }

  @ParameterizedTest
  @ValueSource(strings = {HANG_UP, SILENCE})
  void waitResumesOnNextNode(String failure) throws Exception {
    FakeNode first = node().on("ACQUIRE", HELD).on("WAIT", failure);
    FakeNode second = node();
    client(first, second).acquire("k").close();
    assertEquals(first.received("WAIT"), second.received("WAIT"));
  }

  @Test
  void fullQueueIsRetriedAfterAdvisedDelays() throws Exception {
    String full = "-QUEUEFULL x\r\n";
    long start = Time.now();
    client(node().on("ACQUIRE", HELD).on("WAIT", full, full, GRANTED)).acquire("k").close();
    assertTrue(Time.since(start) >= (120 + 240) * MILLISECOND);
  }

  @Test
  void unblockedWaitReportsHolder() throws Exception {
    FakeNode node = node().on("ACQUIRE", HELD).on("WAIT", HELD.replace("held", "timeout"), GRANTED);
    var held = assertThrows(LockHeldException.class, () -> client(node).acquire("k"));
    assertEquals(Optional.of("other"), held.holder());
    assertEquals(OptionalLong.of(3), held.holderToken());
    assertEquals(2, held.waiters());
    assertEquals(Duration.ofMillis(60), held.retryAfter());
  }

  @Test
  void unansweredAcquireIsCanceledAfterLimit() throws Exception {
    FakeNode node = node().on("ACQUIRE", SILENCE);
    assertThrows(
        ClusterUnavailableException.class,
        () -> client(node).tryAcquire("k", Duration.ofMillis(100)));
    assertEquals(
        node.received("ACQUIRE").get(0).subList(1, 5),
        node.await("CANCEL", 1).get(0).subList(1, 5));
  }

  @Test
  void cancellationIsRetriedAfterCallerHasReturned() throws Exception {
    FakeNode node = node().on("ACQUIRE", HELD).on("WAIT", DELAYED).on("CANCEL", "-BUSY x\r\n");
    LockClient client = client(node);
    var waiter = new Task<>(() -> client.acquire("k"));
    node.await("WAIT", 1);
    waiter.thread.interrupt();
    assertInstanceOf(InterruptedException.class, failureOf(waiter));
    node.await("CANCEL", node.received("CANCEL").size() + 1);
    node.on("CANCEL", DEFAULT);
  }

  @Test
  void rejectedCancellationClosesWaitConnection() throws Exception {
    FakeNode node =
        node()
            .on("ACQUIRE", HELD)
            .on("WAIT", DELAYED, DELAYED, GRANTED)
            .on("CANCEL", "-NOPERM x\r\n");
    LockClient client = client(node);
    var canceled = client.acquireAsync("k");
    var other = client.acquireAsync("k");
    node.await("WAIT", 2);
    canceled.cancel(true);
    other.get().close();
    assertEquals(3, node.received("ASYNCWAIT").size());
  }
}
