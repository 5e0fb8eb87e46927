package resplock

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"
)

var timedOut = strings.Replace(held, "+held", "+timeout", 1)

func acquireInBackground(ctx context.Context, client *Client, options *Options) <-chan error {
	result := make(chan error, 1)
	go func() {
		result <- client.WithLock(ctx, "k", options, func(context.Context, *Lock) error { return nil })
	}()
	return result
}

func waitsOf(node *fakeNode) [][]string {
	return slices.DeleteFunc(node.received("LOCK.ACQUIRE"), func(each []string) bool { return !slices.Contains(each, "WAIT") })
}

func TestLateRenewalReplyKeepsLock(t *testing.T) {
	t.Parallel()
	// Each reply takes longer than a sixth of the TTL, and new connections are no help.
	node := startFake(t, script{"HELLO": {"", silence}, "LOCK.RENEW": {slow}})
	lock := MustAcquire(t, clientOf(t, node), "k", &Options{TTL: 5 * slowDelay})
	node.await(t, "LOCK.RENEW", 3)
	ExpectError(t, lock.Release(), nil)
}

func TestRenewalCountsFromCopyThatWasAnswered(t *testing.T) {
	t.Parallel()
	first, second := startFake(t, script{"LOCK.RENEW": {slow, silence}}), startFake(t, script{"LOCK.RENEW": {silence}})
	client := clientOf(t, first, second)
	lock, call := MustAcquire(t, client, "k", longTTL), client.newCall()
	call.patience = slowDelay / 2
	ExpectError(t, lock.renew(t.Context(), call), nil)
	Expect(t, "start of the TTL", lock.afterStart(0), call.firstSentAt)
}

func TestRenewalOvertakesQueuedAcquires(t *testing.T) {
	t.Parallel()
	node := startFake(t, script{"LOCK.ACQUIRE": {granted, delayed}, "LOCK.RENEW": {delayed}, "HELLO": {"", silence}})
	client := clientOf(t, node)
	lock := MustAcquire(t, client, "k", longTTL)
	for range 2 * maxPipelined {
		acquireInBackground(t.Context(), client, nil)
	}
	node.await(t, "LOCK.ACQUIRE", maxPipelined/2)
	go lock.renew(t.Context(), lock.newCall())
	node.await(t, "LOCK.RENEW", 1)
	if count := len(node.received("LOCK.ACQUIRE")) - 1; count > maxPipelined {
		t.Fatal(count, "acquires are in flight")
	}
	lock.end(ErrLost) // the node no longer replies, so do not wait for it
	client.setClosed()
}

func TestLimitLeavesTimeForOtherNodes(t *testing.T) {
	t.Parallel()
	newClient := func() *Client {
		return clientOf(t, startFake(t, script{"HELLO": {silence}}), startFake(t, nil))
	}
	MustAcquire(t, newClient(), "k", &Options{Wait: time.Second})
	ctx, cancel := context.WithTimeout(t.Context(), replyTimeout)
	defer cancel()
	ExpectError(t, <-acquireInBackground(ctx, newClient(), nil), nil)
}

func TestVeryShortCallsLeaveHungHandshake(t *testing.T) {
	second := startFake(t, nil)
	client := clientOf(t, startFake(t, script{"HELLO": {silence}}), second)
	Eventually(t, "the failover", func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), minPatience/10)
		defer cancel()
		<-acquireInBackground(ctx, client, nil)
		return len(second.received("HELLO")) > 0
	})
}

func TestShortWaitStillTriesEveryNode(t *testing.T) {
	down := script{"LOCK.ACQUIRE": {"-CLUSTERDOWN x\r\n"}}
	MustAcquire(t, clientOf(t, startFake(t, down), startFake(t, down), startFake(t, nil)), "k", &Options{Wait: 1})
}

func TestExpiringGrantsEndCallWithCause(t *testing.T) {
	client := clientOf(t, startFake(t, script{"LOCK.ACQUIRE": {"%1\r\n+status\r\n+lost\r\n"}}))
	_, tried := client.TryAcquire(t.Context(), "k", nil)
	_, waited := client.Acquire(t.Context(), "k", &Options{Wait: 10 * time.Millisecond})
	for _, err := range []error{tried, waited} {
		ExpectError(t, err, ErrUnavailable)
		Expect(t, "names the cause", strings.Contains(err.Error(), "grant expired"), true)
	}
}

func TestUnansweredWaitEndsAfterLimit(t *testing.T) {
	t.Parallel()
	node := startFake(t, script{"LOCK.ACQUIRE": {held, delayed}})
	_, err := clientOf(t, node).Acquire(t.Context(), "k", &Options{Wait: time.Second})
	ExpectError(t, err, ErrUnavailable)
	Expect(t, "looks like the caller's deadline", errors.Is(err, context.DeadlineExceeded), false)
	node.await(t, "LOCK.CANCEL", 1)
}

func TestUnblockedWaitDoesNotQueueAgain(t *testing.T) {
	t.Parallel()
	node := startFake(t, script{"LOCK.ACQUIRE": {held, timedOut, granted}})
	_, err := clientOf(t, node).Acquire(t.Context(), "k", nil)
	ExpectError(t, err, ErrHeld)
}

func TestBusyWaitIsRepeatedOnSameConnection(t *testing.T) {
	t.Parallel()
	const busy = "-BUSY x\r\n"
	node := startFake(t, script{"LOCK.ACQUIRE": {busy, held, busy, busy, granted}})
	MustAcquire(t, clientOf(t, node), "k", longTTL)
	Expect(t, "handshakes", len(node.received("HELLO")), 2)
}

func TestDisplacedWaitIsRepeatedOnSameConnection(t *testing.T) {
	node := startFake(t, script{"LOCK.ACQUIRE": {held, "-INDOUBT x\r\n", granted}})
	MustAcquire(t, clientOf(t, node), "k", longTTL)
	Expect(t, "handshakes", len(node.received("HELLO")), 2)
	Expect(t, "second copy", waitsOf(node)[1], waitsOf(node)[0])
}

func TestWaitResumesOnNextNode(t *testing.T) {
	t.Parallel()
	for name, replies := range map[string]script{
		"closed":      {"LOCK.ACQUIRE": {held, hangUp}},
		"CLUSTERDOWN": {"LOCK.ACQUIRE": {held, "-CLUSTERDOWN x\r\n"}},
		"hung":        {"LOCK.ACQUIRE": {held, delayed}, "HELLO": {"", "", silence}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			first, second := startFake(t, replies), startFake(t, nil)
			client := clientOf(t, first, second)
			MustAcquire(t, client, "k", longTTL)
			Expect(t, "resumed wait", waitsOf(second)[0], waitsOf(first)[0])
		})
	}
}

func TestRejectedCancellationClosesWaitConnection(t *testing.T) {
	node := startFake(t, script{"LOCK.ACQUIRE": {held, delayed}, "LOCK.CANCEL": {"-NOPERM x\r\n"}})
	ctx, cancel := context.WithCancel(t.Context())
	result := acquireInBackground(ctx, clientOf(t, node), nil)
	node.await(t, "LOCK.ACQUIRE", 2)
	cancel()
	ExpectError(t, <-result, context.Canceled)
	Eventually(t, "the disconnect", func() bool { return node.addOpen(0) == 1 })
}

func TestRenewalAtConnectionLimitDisplacesWaiters(t *testing.T) {
	t.Parallel()
	node := startFake(t, script{
		"LOCK.ACQUIRE": {granted, held, delayed},
		"LOCK.RENEW":   {hangUp, ""}, "HELLO": {"", "", "-BUSY x\r\n", ""},
	})
	client := clientOf(t, node)
	lock := MustAcquire(t, client, "k", longTTL)
	acquireInBackground(t.Context(), client, nil)
	node.await(t, "LOCK.ACQUIRE", 3)
	ExpectError(t, lock.renew(t.Context(), lock.newCall()), nil)
	node.await(t, "LOCK.ACQUIRE", 4)
	Expect(t, "resumed wait", waitsOf(node)[1], waitsOf(node)[0])
}

func TestTLSSessionsAreResumed(t *testing.T) {
	server := httptest.NewTLSServer(http.NotFoundHandler()) // only its TLS layer matters
	defer server.Close()
	roots := x509.NewCertPool()
	roots.AddCert(server.Certificate())
	n, err := parseURL(strings.Replace(server.URL, "https", "rediss", 1), "me", &tls.Config{RootCAs: roots})
	ExpectError(t, err, nil)
	for _, isResumed := range []bool{false, true} {
		cn := dial(0, n, dialOptions{})
		<-cn.ctx.Done() // the reply to HELLO is not RESP
		Expect(t, "resumed", cn.socket.(*tls.Conn).ConnectionState().DidResume, isResumed)
	}
}
