package resplock

import (
	"context"
	"testing"
	"time"
)

const noQuorum = "-NOQUORUM x\r\n"

// Cancellations are less patient than other calls, so they keep replacing the connection that those wait for.
func TestBackgroundDialsDoNotExtendRetryTimeout(t *testing.T) {
	t.Parallel()
	for name, hello := range map[string]string{"silent handshakes": silence, "silent commands": ""} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			node := startFake(t, script{
				"HELLO": {"", hello}, "LOCK.ACQUIRE": {granted, silence}, "LOCK.CANCEL": {silence}, "LOCK.RELEASE": {silence},
			})
			client := Connect(t, Config{URLs: []string{node.url}, RetryTimeout: 100 * time.Millisecond})
			lock := MustAcquire(t, client, "held", longTTL)
			ctx, cancel := context.WithCancel(t.Context())
			abandoned := acquireInBackground(ctx, client, nil)
			node.await(t, "LOCK.ACQUIRE", 2)
			cancel()
			ExpectError(t, <-abandoned, context.Canceled)

			results := make(chan error, 3)
			go func() { _, err := client.TryAcquire(t.Context(), "k", nil); results <- err }()
			go func() { _, err := client.Acquire(t.Context(), "k", nil); results <- err }()
			go func() { results <- lock.Release() }()
			for limit, left := time.After(9*time.Second), cap(results); left > 0; left-- {
				select {
				case err := <-results:
					ExpectError(t, err, ErrUnavailable)
				case <-limit:
					client.setClosed()
					t.Fatal(left, "calls have not ended")
				}
			}
			start := time.Now()
			if client.Close(); time.Since(start) > closeTimeout+2*time.Second {
				t.Fatal("Close took", time.Since(start))
			}
		})
	}
}

// failRelease returns a lock whose release has failed, because the node has no quorum.
func failRelease(t *testing.T, node *fakeNode, options *Options) (*Client, *Lock) {
	client := Connect(t, Config{URLs: []string{node.url}, RetryTimeout: 1})
	lock := MustAcquire(t, client, "k", options)
	ExpectError(t, lock.Release(), ErrUnavailable)
	return client, lock
}

func awaitBackgroundWork(t *testing.T, client *Client) {
	t.Helper()
	Eventually(t, "the end of the retries", func() bool { return len(client.cleanups) == 0 })
}

func TestFailedReleaseIsRetriedInBackground(t *testing.T) {
	node := startFake(t, script{"LOCK.RELEASE": {noQuorum, noQuorum, hangUp, ""}})
	client, lock := failRelease(t, node, longTTL)
	ExpectError(t, lock.Release(), nil)
	Expect(t, "last try", node.await(t, "LOCK.RELEASE", 4)[3], []string{"LOCK.RELEASE", "k", lock.Owner(), "VERSION", lock.version()})
	awaitBackgroundWork(t, client)
	Expect(t, "releases", len(node.received("LOCK.RELEASE")), 4)
}

func TestFailedReleaseAfterMaxHoldIsRetriedInBackground(t *testing.T) {
	node := startFake(t, script{"LOCK.RELEASE": {noQuorum, ""}})
	client := Connect(t, Config{URLs: []string{node.url}, RetryTimeout: 1})
	lock := MustAcquire(t, client.MaxHold(1), "k", longTTL)
	for range 2 {
		expectMaxHoldLoss(t, lock.Release())
	}
	node.await(t, "LOCK.RELEASE", 2)
}

func TestBackgroundReleaseEndsAtDeadline(t *testing.T) {
	t.Parallel()
	node := startFake(t, script{"LOCK.RELEASE": {noQuorum}})
	client, lock := failRelease(t, node, &Options{TTL: 2 * time.Second})
	awaitBackgroundWork(t, client)
	if early := time.Until(lock.deadline()); early > 0 {
		t.Fatal("the retries ended early by", early)
	}
}

func TestCloseEndsBackgroundRelease(t *testing.T) {
	node := startFake(t, script{"LOCK.RELEASE": {noQuorum}})
	client, _ := failRelease(t, node, longTTL)
	node.await(t, "LOCK.RELEASE", 2)
	client.Close()
	Expect(t, "retries in progress", len(client.cleanups), 0)
	Expect(t, "Close has waited for its timeout", client.closed.Err() != nil, false)
	Eventually(t, "the disconnect", func() bool { return node.addOpen(0) == 0 })
}

func TestCloseDoesNotWaitForHandshakeOfBackgroundRelease(t *testing.T) {
	node := startFake(t, script{"HELLO": {"", silence}, "LOCK.RELEASE": {noQuorum}})
	client, _ := failRelease(t, node, longTTL)
	node.await(t, "HELLO", 2)
	client.Close()
	Expect(t, "Close has waited for its timeout", client.closed.Err() != nil, false)
}

// An owner that acquires a lock that it still holds gets the same fencing token, which the retries would match.
func TestLaterHoldsDoNotShareOwnerWithBackgroundRelease(t *testing.T) {
	node := startFake(t, script{"LOCK.RELEASE": {"-BUSY x\r\n"}})
	client, first := failRelease(t, node, longTTL)
	owners := map[string]bool{first.Owner(): true}
	for _, each := range []*Client{client, client.MaxHold(time.Hour), Connect(t, Config{URLs: []string{node.url}, RetryTimeout: 1})} {
		owners[MustAcquire(t, each, "k", longTTL).Owner()] = true
	}
	Expect(t, "owners", len(owners), 4)
	for _, release := range node.await(t, "LOCK.RELEASE", len(node.received("LOCK.RELEASE"))+1) {
		Expect(t, "released owner", release[2], first.Owner())
	}
}

func TestRejectedReleaseIsNotRetried(t *testing.T) {
	client := clientOf(t, startFake(t, script{"LOCK.RELEASE": {"-NOPERM x\r\n", silence}}))
	lock := MustAcquire(t, client, "k", longTTL)
	for range 2 {
		ExpectCode(t, lock.Release(), "NOPERM")
	}
	Expect(t, "retries in progress", len(client.cleanups), 0)
}
