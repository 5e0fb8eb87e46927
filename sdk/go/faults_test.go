package resplock

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"
)

var longTTL = &Options{TTL: time.Hour}

func TestUncontendedCyclesSendTwoCommandsOnOneConnection(t *testing.T) {
	node := startFake(t, nil)
	client := clientOf(t, node)
	for range 3 {
		lock := MustAcquire(t, client, "k", longTTL)
		Expect(t, "token", lock.Token(), 1<<53-1)
		ExpectError(t, lock.Release(), nil)
	}
	Expect(t, "handshakes", len(node.received("HELLO")), 1)
	Expect(t, "lock commands", len(node.received("LOCK.")), 6)
}

func TestNodeFailureRepeatsRequestOnNextNode(t *testing.T) {
	for name, replies := range map[string]script{
		"closed connection": {"LOCK.ACQUIRE": {hangUp}},
		"no reply":          {"LOCK.ACQUIRE": {silence}},
		"INDOUBT":           {"LOCK.ACQUIRE": {"-INDOUBT x\r\n"}},
		"CLUSTERDOWN":       {"LOCK.ACQUIRE": {"-CLUSTERDOWN x\r\n"}},
		"MOVED":             {"LOCK.ACQUIRE": {"-MOVED 1 127.0.0.1:1\r\n"}},
		"not RESP":          {"LOCK.ACQUIRE": {"HTTP/1.1 400 Bad Request\r\n"}},
		"maxclients":        {"HELLO": {"-ERR max number of clients reached\r\n"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			first, second := startFake(t, replies), startFake(t, nil)
			MustAcquire(t, clientOf(t, first, second), "k", &Options{TTL: time.Hour, Metadata: map[string]string{"a": "1", "b": "2"}})
			for _, command := range first.received("LOCK.ACQUIRE") {
				Expect(t, "retry", second.received("LOCK.ACQUIRE"), [][]string{command})
			}
		})
	}
}

func TestRetryTimeoutReturnsUnavailableWithCause(t *testing.T) {
	node := startFake(t, script{"LOCK.ACQUIRE": {"-NOQUORUM x\r\n"}})
	client := Connect(t, Config{URLs: []string{node.url}, RetryTimeout: 100 * time.Millisecond})
	_, err := client.Acquire(t.Context(), "k", nil)
	ExpectError(t, err, ErrUnavailable)
	ExpectCode(t, err, "NOQUORUM")
	Expect(t, "cancellations", len(node.received("LOCK.CANCEL")), 0)
}

func TestRejectionIsNotRetried(t *testing.T) {
	node := startFake(t, script{"LOCK.ACQUIRE": {"-OOM x\r\n"}})
	_, err := clientOf(t, node).Acquire(t.Context(), "k", nil)
	ExpectCode(t, err, "OOM")
	Expect(t, "commands", len(node.received("LOCK.")), 1)
}

func TestFullQueueIsRetriedAfterAdvisedDelays(t *testing.T) {
	full := "-QUEUEFULL x\r\n"
	node := startFake(t, script{"LOCK.ACQUIRE": {held, full, full, full, granted}})
	start := time.Now()
	MustAcquire(t, clientOf(t, node), "k", nil)
	if elapsed := time.Since(start); elapsed < (60+120+240)*time.Millisecond {
		t.Fatal("three retries took only", elapsed)
	}
}

func TestDeadlineCountsFromFirstSend(t *testing.T) {
	node := startFake(t, script{"LOCK.ACQUIRE": {hangUp, hangUp, hangUp, hangUp, silence, granted}})
	client := clientOf(t, node)
	locks := make(chan *Lock)
	go func() { lock, _ := client.Acquire(t.Context(), "k", longTTL); locks <- lock }()
	node.await(t, "LOCK.ACQUIRE", 1)
	latest := time.Now().Add(time.Hour * 98 / 100)
	lock := <-locks
	defer lock.Release()
	if lock.deadline().After(latest) {
		t.Fatal("the deadline is too late by", lock.deadline().Sub(latest))
	}
}

func TestExpiredGrantStartsNewRequest(t *testing.T) {
	for name, replies := range map[string]script{
		"lost reply":       {"LOCK.ACQUIRE": {"%1\r\n+status\r\n+lost\r\n", granted}},
		"rejected renewal": {"LOCK.ACQUIRE": {silence, granted}, "LOCK.RENEW": {"-NOTHELD x\r\n", ""}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			node := startFake(t, replies)
			lock := MustAcquire(t, clientOf(t, node), "k", &Options{TTL: 10 * time.Second})
			if lock.Owner() == node.received("LOCK.ACQUIRE")[0][2] {
				t.Fatal("the expired grant was used")
			}
		})
	}
}

func TestGrantIsNotReturnedAfterItsDeadline(t *testing.T) {
	t.Parallel()
	node := startFake(t, script{"HELLO": {"", silence}, "LOCK.ACQUIRE": {slow, ""}, "LOCK.RENEW": {slow, ""}})
	lock := MustAcquire(t, clientOf(t, node), "k", &Options{TTL: slowDelay})
	first := node.received("LOCK.ACQUIRE")[0]
	if lock.Owner() == first[2] {
		t.Fatal("the expired grant was used")
	}
	Expect(t, "cancellation", node.received("LOCK.CANCEL")[0], []string{"LOCK.CANCEL", "k", first[2], "REQUEST", first[4]})
}

// A late copy of a command can only affect the attempt that sent it, because no other attempt has its owner.
func TestEachAttemptHasItsOwnOwner(t *testing.T) {
	lost, full := "%1\r\n+status\r\n+lost\r\n", "-QUEUEFULL x\r\n"
	node := startFake(t, script{"LOCK.ACQUIRE": {lost, held, full, lost, granted}})
	client := clientOf(t, node)
	for range 2 {
		ExpectError(t, MustAcquire(t, client, "k", longTTL).Release(), nil)
	}
	owners := map[string]bool{}
	for _, command := range node.received("LOCK.ACQUIRE") {
		owners[command[2]] = true
	}
	Expect(t, "owners", len(owners), 6)
	for _, command := range node.received("LOCK.RELEASE") {
		Expect(t, "fencing token", command[3:], []string{"VERSION", "9007199254740991"})
	}
}

// cancelAcquire cancels an Acquire after the node has received its request, which it returns.
func cancelAcquire(t *testing.T, node *fakeNode) (owner, request string) {
	ctx, cancel := context.WithCancel(t.Context())
	client, result := clientOf(t, node), make(chan error)
	go func() { _, err := client.Acquire(ctx, "k", nil); result <- err }()
	command := node.await(t, "LOCK.ACQUIRE", 1)[0]
	cancel()
	ExpectError(t, <-result, context.Canceled)
	return command[2], command[4]
}

func TestCancellationIsRetriedInBackground(t *testing.T) {
	t.Parallel()
	node := startFake(t, script{"LOCK.ACQUIRE": {silence}, "LOCK.CANCEL": {silence, "-CLUSTERDOWN x\r\n", ""}})
	owner, request := cancelAcquire(t, node)
	Expect(t, "last try", node.await(t, "LOCK.CANCEL", 3)[2], []string{"LOCK.CANCEL", "k", owner, "REQUEST", request})
}

func TestUnsupportedServerGetsNoAcquire(t *testing.T) {
	for _, hello := range []string{"-ERR Syntax error\r\n", "%1\r\n+server\r\n+redis\r\n"} {
		node := startFake(t, script{"HELLO": {hello}})
		_, err := clientOf(t, node).Acquire(t.Context(), "k", nil)
		ExpectCode(t, err, "ERR")
		Expect(t, "names the cause", strings.Contains(err.Error(), "0.12.0 or later"), true)
		Expect(t, "commands", len(node.received("")), 1)
	}
}

func TestRejectedRenewalMarksLockLost(t *testing.T) {
	t.Parallel()
	node := startFake(t, script{"LOCK.RENEW": {"-NOTOWNER x\r\n"}, "LOCK.WATCH": {"-NOPERM x\r\n"}})
	lock := MustAcquire(t, clientOf(t, node), "k", &Options{TTL: 3 * time.Second})
	<-lock.Context().Done()
	ExpectError(t, context.Cause(lock.Context()), ErrLost)
	ExpectCode(t, lock.Release(), "NOTOWNER")
	Expect(t, "watches", len(node.received("LOCK.WATCH")), 1)
	Expect(t, "acquires", len(node.received("LOCK.ACQUIRE")), 1)
}

func TestFailingRenewalsLoseLockAtDeadline(t *testing.T) {
	for _, reply := range []string{silence, "-CLUSTERDOWN x\r\n", "-NOPERM x\r\n"} {
		t.Run(strings.TrimSpace(reply), func(t *testing.T) {
			t.Parallel()
			node := startFake(t, script{"LOCK.RENEW": {reply}})
			lock := MustAcquire(t, clientOf(t, node), "k", &Options{TTL: 3 * time.Second})
			<-lock.Context().Done()
			if late := time.Since(lock.deadline()); late < 0 || late > time.Second {
				t.Fatal("the loss was reported at the deadline plus", late)
			}
			ExpectError(t, lock.Err(), ErrLost)
			node.await(t, "LOCK.RENEW", 2)
		})
	}
}

func TestErrDetectsPassedDeadlineWithoutTimer(t *testing.T) {
	lock := MustAcquire(t, clientOf(t, startFake(t, nil)), "k", longTTL)
	lock.mu.Lock()
	lock.ttlStart = lock.ttlStart.Add(-time.Hour) // as after a pause
	lock.mu.Unlock()
	ExpectError(t, lock.Err(), ErrLost)
	ExpectError(t, context.Cause(lock.Context()), ErrLost)
}

func TestReconnectWatchesAndChecksAgain(t *testing.T) {
	t.Parallel()
	node := startFake(t, script{"LOCK.RENEW": {hangUp, "", "-NOTHELD x\r\n"}})
	lock := MustAcquire(t, clientOf(t, node), "k", longTTL)
	Eventually(t, "the loss", func() bool { return errors.Is(lock.Err(), ErrLost) })
	Expect(t, "watches", len(node.received("LOCK.WATCH")), 2)
}

func TestReleaseDuringRenewalIsNotLoss(t *testing.T) {
	t.Parallel()
	// The rejection of the renewal arrives only after the release was sent.
	node := startFake(t, script{
		"LOCK.WATCH": {"-NOPERM x\r\n"}, "LOCK.RENEW": {delayed}, "LOCK.RELEASE": {"-NOTHELD x\r\n:1\r\n"},
	})
	lock := MustAcquire(t, clientOf(t, node), "k", &Options{TTL: 9 * time.Second})
	node.await(t, "LOCK.RENEW", 1)
	ExpectError(t, lock.Release(), nil)
	ExpectError(t, lock.Err(), ErrReleased)
}

func TestMissingLockAtReleaseIsLossUnlessInDoubt(t *testing.T) {
	const gone = "-NOTHELD x\r\n"
	for first, want := range map[string]error{gone: ErrLost, "-BUSY x\r\n": ErrLost, hangUp: nil, "-INDOUBT x\r\n": nil} {
		node := startFake(t, script{"LOCK.RELEASE": {first, gone}})
		ExpectError(t, MustAcquire(t, clientOf(t, node), "k", longTTL).Release(), want)
	}
}

func TestCloseEndsWaitsAndKeepsHeldLockUntilRelease(t *testing.T) {
	t.Parallel()
	node := startFake(t, script{"LOCK.ACQUIRE": {granted, held, silence}})
	client, result := clientOf(t, node), make(chan error, 1)
	lock := MustAcquire(t, client, "k", &Options{TTL: 3 * time.Second})
	go func() { _, err := client.Acquire(t.Context(), "k", nil); result <- err }()
	if wait := node.await(t, "LOCK.ACQUIRE", 3)[2]; !slices.Contains(wait, "WAIT") {
		t.Fatal("not a wait:", wait)
	}
	client.Close()
	Expect(t, "cancellations", len(node.received("LOCK.CANCEL")), 1)
	ExpectError(t, <-result, ErrClosed)
	_, err := client.TryAcquire(t.Context(), "k", nil)
	ExpectError(t, err, ErrClosed)

	node.await(t, "LOCK.RENEW", len(node.received("LOCK.RENEW"))+1)
	ExpectError(t, lock.Release(), nil)
	Eventually(t, "the connections to close", func() bool { return node.addOpen(0) == 0 })
}

func TestMalformedReplyDoesNotGrant(t *testing.T) {
	const withSlot = "%3\r\n+status\r\n+granted\r\n+version\r\n:7\r\n+slot\r\n:1\r\n"
	t.Parallel()
	for _, reply := range []string{"_\r\n", "+OK\r\n", granted, strings.Replace(withSlot, ":7", "_", 1)} {
		node := startFake(t, script{"LOCK.ACQUIRE": {reply, held, reply, withSlot}})
		lock := MustAcquire(t, clientOf(t, node), "k", &Options{TTL: time.Hour, Limit: 2, Slot: true})
		Expect(t, "token and slot", []any{lock.Token(), lock.Slot()}, []any{int64(7), 1})
		Expect(t, "repeated wait", waitsOf(node)[1], waitsOf(node)[0])
	}
}

func TestMalformedReplyDoesNotRenew(t *testing.T) {
	for _, reply := range []string{"_\r\n", "+OK\r\n", ":1\r\n", "%0\r\n", "%1\r\n+version\r\n:7\r\n"} {
		node := startFake(t, script{"LOCK.RENEW": {reply, "-NOTHELD x\r\n"}})
		lock := MustAcquire(t, clientOf(t, node), "k", longTTL)
		ExpectCode(t, lock.renew(t.Context(), lock.newCall()), "NOTHELD")
	}
}

func TestErrorOfWorkIsKeptAfterLoss(t *testing.T) {
	client, failure := clientOf(t, startFake(t, script{"LOCK.RELEASE": {"-NOTHELD x\r\n"}})), errors.New("the work failed")
	err := client.WithLock(t.Context(), "k", longTTL, func(context.Context, *Lock) error { return failure })
	ExpectError(t, err, ErrLost)
	Expect(t, "wraps the work's error", errors.Is(err, failure), true)
}

// An election loop that is stopped while it steps down must not lead again.
func TestCancellationAfterLossPreventsNextAcquire(t *testing.T) {
	t.Parallel()
	node := startFake(t, script{"LOCK.RENEW": {"-NOTHELD x\r\n"}})
	client := clientOf(t, node)
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	lead := func(ctx context.Context, _ *Lock) error { <-ctx.Done(); stop(); return nil }
	ExpectError(t, client.WithLock(ctx, "k", longTTL, lead), ErrLost)
	ExpectError(t, client.WithLock(ctx, "k", longTTL, lead), context.Canceled)
	Expect(t, "acquires", len(node.received("LOCK.ACQUIRE")), 1)
}

func TestGrantAfterCancellationDoesNotStartWork(t *testing.T) {
	node := startFake(t, script{"LOCK.ACQUIRE": {delayed}, "LOCK.CANCEL": {granted + ":1\r\n"}})
	client, result := clientOf(t, node), make(chan error)
	ctx, cancel := context.WithCancel(t.Context())
	go func() {
		result <- client.WithLock(ctx, "k", nil, func(context.Context, *Lock) error { return errors.New("the work ran") })
	}()
	node.await(t, "LOCK.ACQUIRE", 1)
	cancel()
	ExpectError(t, <-result, context.Canceled)
	node.await(t, "LOCK.CANCEL", 1)
}
