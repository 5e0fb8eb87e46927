package resplock

import (
	"context"
	"strings"
	"testing"
	"time"
)

// A new field would break programs that list the values without their names. That is why MaxHold is a method.
var _ = Options{time.Second, 0, 0, false, 0, 0, false, 0, 0, nil}

func expectMaxHoldLoss(t *testing.T, err error) {
	t.Helper()
	ExpectError(t, err, ErrLost)
	if !strings.Contains(err.Error(), "maximum hold time") {
		t.Fatal("wrong reason:", err)
	}
}

func TestMaxHoldEndsRenewalsButDoesNotRelease(t *testing.T) {
	t.Parallel()
	const limit = 1500 * time.Millisecond
	node, start := startFake(t, nil), time.Now()
	client := clientOf(t, node)
	err := client.MaxHold(limit).WithLock(t.Context(), "k", &Options{TTL: 3 * time.Second}, func(ctx context.Context, lock *Lock) error {
		Eventually(t, "the loss", func() bool { return ctx.Err() != nil })
		if held := time.Since(start); held < limit {
			t.Error("the lock was lost after only", held)
		}
		expectMaxHoldLoss(t, context.Cause(ctx))
		<-lock.stopped
		Expect(t, "releases", len(node.received("LOCK.RELEASE")), 0)
		return nil
	})
	expectMaxHoldLoss(t, err)
	Expect(t, "release", node.received("LOCK.RELEASE")[0][3:], []string{"VERSION", "9007199254740991"})
	Expect(t, "options", node.received("LOCK.ACQUIRE")[0][5:], []string{"TTL", "3000"})
}

func TestMaxHoldCountsFromGrant(t *testing.T) {
	t.Parallel()
	node, start := startFake(t, script{"LOCK.ACQUIRE": {held, slow}}), time.Now()
	lock := MustAcquire(t, clientOf(t, node).MaxHold(slowDelay), "k", longTTL)
	Eventually(t, "the loss", func() bool { return lock.Context().Err() != nil })
	if elapsed := time.Since(start); elapsed < 2*slowDelay {
		t.Fatal("the wait and the hold took only", elapsed)
	}
}

func TestMaxHoldLeavesOriginalClientUnlimited(t *testing.T) {
	node := startFake(t, nil)
	client := clientOf(t, node)
	limited := client.MaxHold(time.Nanosecond)
	unlimited := MustAcquire(t, client, "a", longTTL)
	expectMaxHoldLoss(t, MustAcquire(t, limited, "b", longTTL).Err())
	ExpectError(t, unlimited.Release(), nil)
	ExpectError(t, MustAcquire(t, client.MaxHold(1<<63-1), "c", longTTL).Release(), nil)
	Expect(t, "handshakes", len(node.received("HELLO")), 1)
}

func TestMaxHoldMustBePositive(t *testing.T) {
	node := startFake(t, nil)
	for _, limit := range []time.Duration{0, -1} {
		if _, err := clientOf(t, node).MaxHold(limit).TryAcquire(t.Context(), "k", nil); err == nil || !strings.Contains(err.Error(), "MaxHold") {
			t.Errorf("%v: got %v", limit, err)
		}
	}
	Expect(t, "commands", len(node.received("")), 0)
}
