package resplock

import (
	"errors"
	"net"
	"slices"
	"testing"
	"time"
)

// busyConn returns a connection with an unanswered PING, for a client that holds a lock with this TTL.
func busyConn(t *testing.T, node *fakeNode, ttl time.Duration) *conn {
	client := clientOf(t, node)
	client.commands.held.add(ttl, 1)
	cn, _ := client.commands.conn()
	t.Cleanup(func() { cn.close(net.ErrClosed) })
	Eventually(t, "the handshake", cn.isReady)
	cn.send(ignoreReply, "PING")
	return cn
}

func namesOf(commands [][]string) (names []string) {
	for _, each := range commands {
		names = append(names, each[0])
	}
	return names
}

func TestOptionalCommandsWaitForSlowWritesAndAreMerged(t *testing.T) {
	// The reply to each command arrives with the next one, until ECHO catches up.
	node := startFake(t, script{"PING": {delayed}, "LOCK.RENEW": {":1\r\n"}, "ECHO": {":1\r\n:1\r\n"}})
	cn := busyConn(t, node, time.Nanosecond)
	for _, owner := range []string{"a", "b", "released"} {
		cn.sendOptional(ignoreReply, "LOCK.WATCH", owner)
	}
	cn.unwatch("released")
	cn.unwatch("earlier")
	cn.send(ignoreReply, "LOCK.RENEW")
	Eventually(t, "the reply to PING", func() bool { cn.mu.Lock(); defer cn.mu.Unlock(); return len(cn.pending) == 1 })
	cn.send(ignoreReply, "ECHO")

	watch := node.await(t, "LOCK.WATCH", 1)[0]
	Expect(t, "watched", slices.Sorted(slices.Values(watch[1:])), []string{"a", "b"})
	Expect(t, "unwatched", node.received("LOCK.UNWATCH")[0][1:], []string{"earlier"})
	Expect(t, "order", namesOf(node.received("")), []string{"HELLO", "PING", "LOCK.RENEW", "ECHO", "LOCK.UNWATCH", "LOCK.WATCH"})
}

func TestFastWritesDoNotStarveWatch(t *testing.T) {
	node := startFake(t, script{"PING": {delayed}})
	cn := busyConn(t, node, time.Hour)
	cn.sendOptional(ignoreReply, "LOCK.WATCH", "a")
	cn.send(ignoreReply, "ECHO") // its reply counts as that of PING, so the connection stays busy
	node.await(t, "LOCK.WATCH", 1)
}

func TestWatchPrecedesWritesOnNewConnection(t *testing.T) {
	t.Parallel()
	node := startFake(t, script{"HELLO": {slow}})
	client := clientOf(t, node)
	cn, _ := client.commands.conn()
	cn.sendOptional(ignoreReply, "LOCK.WATCH", "a")
	Do(t, client, "PING")
	Expect(t, "order", namesOf(node.received("")), []string{"HELLO", "LOCK.WATCH", "PING"})
}

func TestLossIsReportedWhileWatchIsPending(t *testing.T) {
	t.Parallel()
	node := startFake(t, script{"LOCK.WATCH": {"-BUSY x\r\n"}, "LOCK.RENEW": {"", "-NOTHELD x\r\n"}})
	lock := MustAcquire(t, clientOf(t, node), "k", &Options{TTL: time.Hour})
	Eventually(t, "the loss", func() bool { return errors.Is(lock.Err(), ErrLost) })
}
