package resplock;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static resplock.FakeNode.DELAYED;
import static resplock.FakeNode.GRANTED;
import static resplock.FakeNode.HANG_UP;
import static resplock.FakeNode.HELD;
import static resplock.FakeNode.SILENCE;
import static resplock.FakeNode.SLOW;
import static resplock.Time.MILLISECOND;

import java.io.IOException;
import java.net.InetAddress;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.parallel.Execution;
import org.junit.jupiter.api.parallel.ExecutionMode;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/** A client that prefers the leader moves there, and its search disturbs nothing else. */
@Execution(ExecutionMode.CONCURRENT) // these tests mostly wait
class PreferLeaderTest extends Fixture {
  private static final String LEADER = "%1\r\n+role\r\n+master\r\n";
  private static final String FOLLOWER = "%1\r\n+role\r\n+replica\r\n";

  /** A HELLO takes at least 30 ms, so that a loaded machine does not make the leader seem far. */
  private FakeNode follower() throws IOException {
    FakeNode node = node();
    node.bytesPerSecond = 200;
    return node.on("HELLO", FOLLOWER);
  }

  private FakeNode leader() throws IOException {
    return node().on("HELLO", LEADER);
  }

  private LockClient.Builder preferring(FakeNode... nodes) {
    LockClient.Builder builder = builder(nodes).clientName("c").preferLeader(true);
    builder.leaderCheckNanos = 100 * MILLISECOND;
    return builder;
  }

  private LockClient preferringClient(FakeNode... nodes) {
    return closing(preferring(nodes).build());
  }

  private static void cycle(LockClient client) {
    client.acquireAsync("k").join().close();
  }

  private static void useUntil(LockClient client, FakeNode node, String command, int count) {
    eventually(
        count + " of " + command,
        () -> {
          cycle(client);
          return node.received(command).size() >= count;
        });
  }

  private static void useFor(LockClient client, long millis) {
    for (long start = Time.now(); Time.since(start) < millis * MILLISECOND; letPass(10)) {
      cycle(client);
    }
  }

  private static void awaitConnections(FakeNode node, int count) {
    eventually(count + " connections", () -> node.connections.size() == count);
  }

  @Test
  void optionIsOffByDefault() throws Exception {
    FakeNode first = node().on("HELLO", FOLLOWER);
    FakeNode leader = leader();
    useFor(client(first, leader), 300);
    assertEquals(1, first.received("HELLO").size());
    assertEquals(List.of(), leader.received("HELLO"));
  }

  @Test
  void singleAddressIsNotChecked() throws Exception {
    FakeNode only = node().on("HELLO", FOLLOWER);
    useFor(preferringClient(only), 300);
    assertEquals(1, only.received("HELLO").size());
  }

  @Test
  void clientOnLeaderChecksOnlyWhileInUse() throws Exception {
    FakeNode leader = leader();
    FakeNode other = follower();
    LockClient client = preferringClient(leader, other);
    useUntil(client, leader, "HELLO", 4);
    letPass(500);
    int checks = leader.received("HELLO").size();
    letPass(500);
    assertEquals(checks, leader.received("HELLO").size());
    assertEquals(List.of(), other.received("HELLO"));
  }

  @Test
  void useBetweenRoundsSchedulesNoRound() throws Exception {
    FakeNode leader = leader();
    LockClient.Builder builder = preferring(leader, follower());
    builder.leaderCheckNanos = 2000 * MILLISECOND;
    LockClient client = closing(builder.build());
    useUntil(client, leader, "HELLO", 2);
    cycle(client);
    letPass(300);
    int checks = leader.received("HELLO").size();
    letPass(2000);
    assertEquals(checks, leader.received("HELLO").size());
  }

  @ParameterizedTest
  @ValueSource(strings = {FOLLOWER, SILENCE, HANG_UP, "-BUSY x\r\n", "-WRONGPASS x\r\n"})
  void movesPastUnusableNodeWithoutWarning(String hello) throws Exception {
    FakeNode first = follower();
    FakeNode second = node().on("HELLO", hello);
    FakeNode leader = leader();
    useUntil(preferringClient(first, second, leader), leader, "ACQUIRE", 1);
    awaitConnections(first, 0);
    awaitConnections(second, 0);
    awaitConnections(leader, 1);
    assertEquals(List.of(), second.received("ACQUIRE"));
    assertEquals(List.of(), warnings);
  }

  @Test
  void findsLeaderAmongAddressesOfHostName() throws Exception {
    InetAddress[] addresses = {
      InetAddress.getLoopbackAddress(), InetAddress.getByAddress(new byte[] {127, 0, 0, 2})
    };
    FakeNode first = follower();
    FakeNode leader = closing(new FakeNode(addresses[1], first.port())).on("HELLO", LEADER);
    LockClient.Builder builder = preferring().urls("redis://locks.test:" + first.port() + "/3");
    builder.resolver = _ -> addresses;
    useUntil(closing(builder.build()), leader, "ACQUIRE", 1);
    assertEquals(List.of("SELECT", "3"), leader.received("SELECT").get(0));
  }

  @Test
  void staysIfLeaderIsFarther() throws Exception {
    FakeNode leader = leader();
    leader.bytesPerSecond = 100;
    useUntil(preferringClient(node().on("HELLO", FOLLOWER), leader), leader, "HELLO", 5);
    assertEquals(List.of(), leader.received("ACQUIRE"));
    assertFalse(LeaderSearch.isClearlyFarther(5 * MILLISECOND, 2 * MILLISECOND));
    assertTrue(LeaderSearch.isClearlyFarther(5 * MILLISECOND + 1, 2 * MILLISECOND));
  }

  @Test
  void roundsWithoutLeaderBackOff() throws Exception {
    FakeNode other = node().on("HELLO", HANG_UP);
    long start = Time.now();
    useUntil(preferringClient(node().on("HELLO", FOLLOWER), other), other, "HELLO", 5);
    assertTrue(Time.since(start) > (100 + 200 + 400 + 750) * MILLISECOND);
    assertEquals(List.of(), warnings);
  }

  @Test
  void commandInFlightFinishesOnOldConnection() throws Exception {
    FakeNode first = follower().on("ACQUIRE", GRANTED, SLOW + GRANTED);
    FakeNode leader = leader().on("HELLO", SLOW + LEADER, LEADER);
    LockClient client = preferringClient(first, leader);
    HeldLock before = client.acquire("before", LONG_TTL);
    leader.await("HELLO", 1);
    try (HeldLock during = client.acquire("during", LONG_TTL)) {
      awaitConnections(first, 0);
      assertTrue(during.isHeld());
    }
    before.close();
    assertEquals(List.of(), leader.received("ACQUIRE"));
    assertEquals(2, leader.received("RELEASE").size());
  }

  @Test
  void waitStaysAndWatchKeepsWorking() throws Exception {
    FakeNode first = follower().on("ACQUIRE", GRANTED, HELD).on("WAIT", DELAYED);
    FakeNode next = node().on("HELLO", FOLLOWER).on("RENEW", "-NOTHELD x\r\n");
    LockClient client = preferringClient(first, next);
    HeldLock watched = client.acquire("watched", LONG_TTL);
    first.await("RENEW", 1);
    var waiter = client.acquireAsync("held");
    first.await("WAIT", 1);
    first.on("ACQUIRE", GRANTED);
    next.on("HELLO", LEADER);
    useUntil(client, next, "ACQUIRE", 1);
    assertContains("NOTHELD", awaitLoss(watched));
    awaitConnections(first, 1);
    assertFalse(waiter.isDone());
    assertEquals(1, first.received("WAIT").size());
    assertEquals(List.of(), next.received("WAIT"));
  }

  @Test
  void failoverAbortsProbe() throws Exception {
    FakeNode first = node().on("HELLO", FOLLOWER);
    FakeNode second = node().on("HELLO", SILENCE, LEADER);
    FakeNode third = leader();
    LockClient client = preferringClient(first, second, third);
    cycle(client);
    second.await("HELLO", 1);
    first.close();
    useUntil(client, second, "ACQUIRE", 1);
    awaitConnections(second, 1);
    assertEquals(List.of(), third.received("HELLO"));
  }

  @Test
  void closedClientLeavesNoProbe() throws Exception {
    FakeNode silent = node().on("HELLO", SILENCE);
    FakeNode leader = leader();
    LockClient client = preferringClient(node().on("HELLO", FOLLOWER), silent, leader);
    cycle(client);
    silent.await("HELLO", 1);
    client.close();
    awaitConnections(silent, 0);
    letPass(300);
    assertEquals(List.of(), leader.received("HELLO"));
  }
}
