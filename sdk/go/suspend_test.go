//go:build linux

package resplock

import (
	"testing"
	"time"
)

// These tests are not parallel, because they move the clocks of the whole process.

// advance makes the wall clock and the uptime appear to have gained on the monotonic clock.
func advance(wall, uptime time.Duration) {
	suspends.mu.Lock()
	defer suspends.mu.Unlock()
	suspends.uptimeLead -= uptime
	suspends.wallLead.Add(-int64(wall))
}

func TestSuspendPastTTLLosesLock(t *testing.T) {
	client := clientOf(t, startFake(t, nil))
	lock := MustAcquire(t, client, "k", &Options{TTL: time.Hour})
	advance(time.Minute, time.Minute)
	ExpectError(t, lock.Err(), nil)
	advance(time.Hour, time.Hour)
	ExpectError(t, lock.Err(), ErrLost)
	ExpectError(t, MustAcquire(t, client, "later", &Options{TTL: time.Hour}).Release(), nil)
}

func TestSuspendCountsTowardMaxHold(t *testing.T) {
	lock := MustAcquire(t, clientOf(t, startFake(t, nil)).MaxHold(time.Minute), "k", &Options{TTL: time.Hour})
	ExpectError(t, lock.Err(), nil)
	advance(2*time.Minute, 2*time.Minute)
	expectMaxHoldLoss(t, lock.Err())
}

func TestWallClockStepKeepsLock(t *testing.T) {
	lock := MustAcquire(t, clientOf(t, startFake(t, nil)), "k", longTTL)
	for _, step := range []time.Duration{48 * time.Hour, -96 * time.Hour} {
		advance(step, 0)
		ExpectError(t, lock.Err(), nil)
	}
	ExpectError(t, lock.Release(), nil)
}
