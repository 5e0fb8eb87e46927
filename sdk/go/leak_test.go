package resplock

import (
	"context"
	"fmt"
	"os"
	"runtime"
	"strings"
	"testing"
	"time"
	"weak"
)

// TestMain fails if any test leaves a goroutine of the package behind. Each open connection has two.
func TestMain(m *testing.M) {
	status := m.Run()
	for start := time.Now(); status == 0; time.Sleep(5 * time.Millisecond) {
		stacks := make([]byte, 1<<20)
		_, others, _ := strings.Cut(string(stacks[:runtime.Stack(stacks, true)]), "\n\n")
		if !strings.Contains(others, "\nresplock.") {
			break
		}
		if time.Since(start) > 20*time.Second {
			fmt.Println("leaked goroutines:\n" + others)
			status = 1
		}
	}
	os.Exit(status)
}

func TestDroppedClientDisconnectsAfterItsLastLock(t *testing.T) {
	t.Parallel()
	node := startFake(t, script{"LOCK.ACQUIRE": {held, granted}})
	func() {
		client, _ := New(Config{URLs: []string{node.url}})
		lock, err := client.Acquire(t.Context(), "k", longTTL)
		ExpectError(t, err, nil)
		runtime.GC()
		node.await(t, "LOCK.RENEW", 1)
		Expect(t, "connections", node.addOpen(0), 2)
		ExpectError(t, lock.Release(), nil)
	}()
	Eventually(t, "the disconnect", func() bool { runtime.GC(); return node.addOpen(0) == 0 })
}

// A finalizer or a weak registry must not see a lock disappear while it is held.
func TestHeldLockIsNotCollected(t *testing.T) {
	client := clientOf(t, startFake(t, nil))
	lock, err := client.Acquire(t.Context(), "k", longTTL)
	ExpectError(t, err, nil)
	registered := weak.Make(lock)
	runtime.GC()
	if lock = registered.Value(); lock == nil {
		t.Fatal("the held lock was collected")
	}
	ExpectError(t, lock.Release(), nil)
}

func TestReleasedLockIsCollectedIfItsContextRefersToIt(t *testing.T) {
	type request struct{ lock *Lock }
	client := Connect(t, Config{URLs: []string{startFake(t, nil).url}, Logger: loggerOf(func(string) {})})
	for _, each := range []*Client{client, client.MaxHold(time.Hour)} {
		r := new(request)
		lock, err := each.Acquire(context.WithValue(t.Context(), request{}, r), "k", longTTL)
		ExpectError(t, err, nil)
		r.lock = lock
		ExpectError(t, lock.Release(), nil)
		released := weak.Make(lock)
		Eventually(t, "the collection", func() bool { runtime.GC(); return released.Value() == nil })
	}
}

// An application's fake client can only return a zero Lock.
func TestZeroLockHasZeroProperties(t *testing.T) {
	lock := new(Lock)
	got := []any{lock.Name(), lock.Owner(), lock.Token(), lock.Slot(), lock.Context()}
	Expect(t, "properties", got, []any{"", "", int64(0), 0, nil})
}

func TestCopyOfLockSharesRenewalsAndRelease(t *testing.T) {
	node := startFake(t, nil)
	lock := MustAcquire(t, clientOf(t, node), "k", longTTL)
	copied := *lock
	ExpectError(t, lock.renew(t.Context(), lock.newCall()), nil)
	Expect(t, "deadline", copied.deadline(), lock.deadline())
	Expect(t, "equality", copied == *lock, true)
	ExpectError(t, copied.Release(), nil)
	ExpectError(t, lock.Release(), nil)
	Expect(t, "releases", len(node.received("LOCK.RELEASE")), 1)
}
