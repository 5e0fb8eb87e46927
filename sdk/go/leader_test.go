package resplock

import (
	"context"
	"log/slog"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

const (
	asLeader   = "%1\r\n+role\r\n+master\r\n"
	asFollower = "%1\r\n+role\r\n+replica\r\n"
)

// PreferLeaderEvery is like PreferLeader, with a shorter interval between checks.
func PreferLeaderEvery(client *Client, interval time.Duration) *Client {
	client.PreferLeader()
	client.commands.search.minInterval, client.commands.search.interval = interval, interval
	return client
}

// CommandURL returns the URL of the command connection's node.
func CommandURL(client *Client) string { return "redis://" + client.commands.last().peer() }

// awaitCheck waits until no check is in progress, and returns the interval before the next.
func awaitCheck(t *testing.T, client *Client) (interval time.Duration) {
	t.Helper()
	Eventually(t, "the end of the check", func() bool {
		r := client.commands
		r.mu.Lock()
		defer r.mu.Unlock()
		interval = r.search.interval
		return r.search.cancel == nil && !r.search.notBefore.IsZero()
	})
	return interval
}

// startFarFollower starts a follower whose round trip is so long that no load makes the leader seem farther.
func startFarFollower(t *testing.T, replies script) *fakeNode {
	replies["HELLO"] = []string{slow + asFollower}
	return startFake(t, replies)
}

type warningCounter struct{ atomic.Int64 }

func (c *warningCounter) Write(record []byte) (int, error) {
	c.Add(1)
	return len(record), nil
}

func TestMoveLetsCommandInFlightFinishOnOldConnection(t *testing.T) {
	t.Parallel()
	first := startFarFollower(t, script{"LOCK.ACQUIRE": {slow + granted}})
	second, leader := startFake(t, script{"HELLO": {asFollower}}), startFake(t, script{"HELLO": {asLeader}})
	var warnings warningCounter
	client := Connect(t, Config{URLs: []string{first.url, second.url, leader.url}, Logger: slog.New(slog.NewTextHandler(&warnings, nil))})
	client.PreferLeader()
	client.commands.conn()
	first.await(t, "HELLO", 2) // the acquire queues behind the check, so it is in flight during the move

	ExpectError(t, MustAcquire(t, client, "k", nil).Release(), nil)
	Expect(t, "acquires on the leader", len(leader.received("LOCK.ACQUIRE")), 0)
	Expect(t, "releases on the leader", len(leader.received("LOCK.RELEASE")), 1)
	Eventually(t, "one connection", func() bool { return first.addOpen(0)+second.addOpen(0) == 0 && leader.addOpen(0) == 1 })
	Expect(t, "warnings", warnings.Load(), 0)
}

func TestLockIsStillWatchedAfterMove(t *testing.T) {
	t.Parallel()
	follower := startFarFollower(t, script{})
	leader := startFake(t, script{"HELLO": {asLeader}, "LOCK.RENEW": {"-NOTHELD x\r\n"}})
	client := clientOf(t, follower, leader)
	lock := MustAcquire(t, client, "k", &Options{TTL: time.Hour})
	follower.await(t, "LOCK.RENEW", 1)
	client.PreferLeader()
	Do(t, client, "PING")
	Eventually(t, "the loss", func() bool { return lock.Err() != nil })
	ExpectError(t, lock.Err(), ErrLost)
}

func TestNoCheckWithoutOptionOrWithOneAddress(t *testing.T) {
	follower, alone := startFake(t, script{"HELLO": {asFollower}}), startFake(t, script{"HELLO": {asFollower}})
	single := Connect(t, Config{URLs: []string{strings.Replace(alone.url, "127.0.0.1", "balancer.test", 1)}})
	single.nodes[0].host.lookup = func(context.Context, string) ([]net.IPAddr, error) {
		return []net.IPAddr{{IP: net.IPv4(127, 0, 0, 1)}}, nil
	}
	single.PreferLeader()
	for node, client := range map[*fakeNode]*Client{follower: clientOf(t, follower, alone), alone: single} {
		for range 20 {
			Do(t, client, "PING")
		}
		Expect(t, "HELLOs", len(node.received("HELLO")), 1)
	}
}

func TestClientOnLeaderDoesNotProbeAndIdleClientDoesNotCheck(t *testing.T) {
	leader, other := startFake(t, script{"HELLO": {asLeader}}), startFake(t, nil)
	client := PreferLeaderEvery(clientOf(t, leader, other), 50*time.Millisecond)
	Do(t, client, "PING")
	awaitCheck(t, client)
	time.Sleep(200 * time.Millisecond)
	Expect(t, "HELLOs on the leader", len(leader.received("HELLO")), 2)
	Expect(t, "commands on the other node", len(other.received("")), 0)
}

func TestUnusableLeaderOnlyCausesBackoff(t *testing.T) {
	for name, reply := range map[string]string{
		"farther": slow + asLeader, "hung": silence, "closed": hangUp,
		"login": "-WRONGPASS no\r\n", "limit": "-ERR max number of clients reached\r\n",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			follower, leader := startFake(t, script{"HELLO": {asFollower}}), startFake(t, script{"HELLO": {reply}})
			var warnings warningCounter
			client := Connect(t, Config{URLs: []string{follower.url, leader.url}, Logger: slog.New(slog.NewTextHandler(&warnings, nil))})
			client.PreferLeader()
			before, _ := client.commands.conn()
			Expect(t, "interval", awaitCheck(t, client), 2*minLeaderInterval)
			Expect(t, "connection is kept", client.commands.last() == before && before.isReady(), true)
			Eventually(t, "the probe to close", func() bool { return leader.addOpen(0) == 0 })
			Expect(t, "warnings", warnings.Load(), 0)
		})
	}
}

func TestRejectedCheckBacksOffWithoutProbe(t *testing.T) {
	busy, leader := startFake(t, script{"HELLO": {asFollower, "-BUSY later\r\n"}}), startFake(t, script{"HELLO": {asLeader}})
	client := clientOf(t, busy, leader)
	client.PreferLeader()
	Do(t, client, "PING")
	Expect(t, "interval", awaitCheck(t, client), 2*minLeaderInterval)
	Expect(t, "commands on the leader", len(leader.received("")), 0)
}

func TestLeaderIsFartherBeyondTwiceTheRoundTripPlusOneMillisecond(t *testing.T) {
	current := &conn{roundTrip: time.Millisecond, pending: make([]pendingCommand, 1)}
	for roundTrip, want := range map[time.Duration]bool{3 * time.Millisecond: false, 3*time.Millisecond + 1: true} {
		Expect(t, roundTrip.String(), isFarther(&conn{roundTrip: roundTrip, pending: current.pending}, current), want)
	}
}

func TestProbeIsAbortedWhenClientNeedsConnection(t *testing.T) {
	follower := startFake(t, script{"HELLO": {asFollower}, "LOCK.ACQUIRE": {held, granted}})
	hung := startFake(t, script{"HELLO": {silence}})
	client := clientOf(t, follower, hung)
	client.PreferLeader()
	Do(t, client, "PING")
	hung.await(t, "HELLO", 1)
	client.commands.mu.Lock()
	client.commands.search.interval = 4 * minLeaderInterval
	client.commands.mu.Unlock()
	MustAcquire(t, client, "k", nil) // opens the wait connection
	Expect(t, "unchanged interval", awaitCheck(t, client), 4*minLeaderInterval)
	Eventually(t, "the probe to close", func() bool { return hung.addOpen(0) == 0 })
}

func TestLeaderIsFoundAmongAddressesOfHostNameWithoutReorderingThem(t *testing.T) {
	t.Parallel()
	follower, leader := startFarFollower(t, script{}), startFake(t, script{"HELLO": {asLeader}})
	client := Connect(t, Config{URLs: []string{follower.url, strings.Replace(leader.url, "127.0.0.1", "locks.test", 1)}})
	h := client.nodes[1].host
	h.lookup = func(context.Context, string) ([]net.IPAddr, error) {
		return []net.IPAddr{{IP: net.IPv4(127, 0, 0, 2)}, {IP: net.IPv4(127, 0, 0, 1)}}, nil
	}
	client.PreferLeader()
	Do(t, client, "PING")
	awaitCheck(t, client)
	Expect(t, "node", CommandURL(client), leader.url)
	Expect(t, "first address", h.addresses[0], "127.0.0.2:"+h.port)
}
