package resplock

import (
	"fmt"
	"os"
	"runtime"
	"strings"
	"testing"
	"time"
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
		node.await(t, "LOCK.CHECK", 1)
		Expect(t, "connections", node.addOpen(0), 2)
		ExpectError(t, lock.Release(), nil)
	}()
	Eventually(t, "the disconnect", func() bool { runtime.GC(); return node.addOpen(0) == 0 })
}

func TestLeakedLockIsLoggedButNotReleased(t *testing.T) {
	node, lines := startFake(t, nil), make(chan string, 10)
	client := Connect(t, Config{URLs: []string{node.url}, Logger: loggerOf(func(line string) { lines <- line })})
	released, _ := client.Acquire(t.Context(), "released", longTTL)
	ExpectError(t, released.Release(), nil)
	runtime.GC()
	leaked, _ := client.TryAcquire(t.Context(), "leaked", longTTL)
	state := leaked.hold
	defer (&Lock{state}).Release()
	Eventually(t, "the warning", func() bool { runtime.GC(); return len(lines) > 0 })
	if line := <-lines; !strings.Contains(line, "lock=leaked") {
		t.Fatal(line)
	}
	ExpectError(t, state.err(), nil)
	Expect(t, "releases", len(node.received("LOCK.RELEASE")), 1)
}
