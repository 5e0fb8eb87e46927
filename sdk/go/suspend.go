package resplock

import (
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"time"
)

// minSuspend exceeds the resolution of the uptime, so that a step of the wall clock never looks like a suspend.
const minSuspend = time.Second

// suspends measures how long the machine was suspended. The monotonic clock stops meanwhile, but the server's
// does not. A suspend also moves the wall clock, which is cheap to read. Only the uptime tells it from a step.
var suspends struct {
	total, wallLead atomic.Int64 // a lead is how far a clock was ahead of the monotonic one at the last check

	mu         sync.Mutex
	uptimeLead time.Duration
	hasUptime  bool
}

var origin = time.Now()

func init() { checkUptime(0) }

// suspended returns the total time for which the machine was suspended. It is always 0 without /proc/uptime.
func suspended() time.Duration {
	now := time.Now()
	wallLead := now.Round(0).Sub(origin) - now.Sub(origin) // Round strips the monotonic reading
	if (wallLead - time.Duration(suspends.wallLead.Load())).Abs() > minSuspend {
		checkUptime(wallLead)
	}
	return time.Duration(suspends.total.Load())
}

func checkUptime(wallLead time.Duration) {
	suspends.mu.Lock()
	defer suspends.mu.Unlock()
	var seconds float64
	before := time.Since(origin)
	text, _ := os.ReadFile("/proc/uptime")
	_, err := fmt.Sscan(string(text), &seconds)
	uptime := time.Duration(seconds * float64(time.Second))
	// With a monotonic reading on each side, a pause of this goroutine cannot widen the gap.
	if gap := uptime - time.Since(origin) - suspends.uptimeLead; err == nil && suspends.hasUptime && gap > minSuspend {
		suspends.total.Add(int64(gap))
	}
	suspends.uptimeLead, suspends.hasUptime = uptime-before, err == nil
	suspends.wallLead.Store(int64(wallLead)) // last, because it lets other goroutines skip this function
}
