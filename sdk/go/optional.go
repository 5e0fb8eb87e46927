package resplock

import (
	"maps"
	"slices"
	"sync"
	"time"
)

// LOCK.WATCH, LOCK.UNWATCH and HELLO are optional commands: no lock depends on them. The server pipelines writes,
// but runs such a command only after the earlier ones have committed, and a renewal behind it waits too. So they
// are postponed until the connection has no command in flight, when they cost nothing. A busy connection may never
// get there, and sends them after a reply that was fast enough for every lock's TTL.

// ttlPerDelay is the ratio of a lock's TTL to the latency at which its renewal can afford to wait for a commit.
const ttlPerDelay = 20

// heldTTLs counts the locks that are being renewed, by TTL.
type heldTTLs struct {
	mu     sync.Mutex
	counts map[time.Duration]int
}

func (h *heldTTLs) add(ttl time.Duration, delta int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.counts == nil {
		h.counts = map[time.Duration]int{}
	}
	if h.counts[ttl] += delta; h.counts[ttl] == 0 {
		delete(h.counts, ttl)
	}
}

// canAfford reports whether a delay is negligible for every lock.
func (h *heldTTLs) canAfford(delay time.Duration) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	for ttl := range h.counts {
		if delay > ttl/ttlPerDelay {
			return false
		}
	}
	return true
}

// postponedCommands maps the name and then the argument of each unsent optional command to its callback.
type postponedCommands map[string]map[string]func(reply any, err error)

// sendOptional is like send, but may postpone the command, and does not need a ready connection. If an equal command
// is still postponed, this one replaces it, and the earlier callback is dropped.
func (cn *conn) sendOptional(done func(reply any, err error), name, argument string) bool {
	cn.mu.Lock()
	defer cn.mu.Unlock()
	if cn.ctx.Err() != nil {
		return false
	}
	if cn.postponed[name] == nil {
		cn.postponed[name] = map[string]func(any, error){}
	}
	cn.postponed[name][argument] = done
	if cn.isReady() && len(cn.pending) == 0 {
		cn.sendPostponed()
	}
	return true
}

// unwatch ends an owner's watch. It withdraws one that is still postponed, which bounds cn.postponed.
func (cn *conn) unwatch(owner string) {
	cn.mu.Lock()
	_, isUnsent := cn.postponed["LOCK.WATCH"][owner]
	delete(cn.postponed["LOCK.WATCH"], owner)
	cn.mu.Unlock()
	if !isUnsent {
		cn.sendOptional(ignoreReply, "LOCK.UNWATCH", owner)
	}
}

// sendPostponed merges the commands of each name into one. It needs cn.mu.
func (cn *conn) sendPostponed() {
	// In this order, LOCK.UNWATCH makes room for LOCK.WATCH, and cannot end a repeated watch.
	for _, name := range slices.Sorted(maps.Keys(cn.postponed)) {
		if callbacks := cn.postponed[name]; len(callbacks) > 0 {
			cn.enqueue(pendingCommand{sentAt: time.Now(), isOptional: true, done: func(reply any, err error) {
				for _, done := range callbacks {
					done(reply, err)
				}
			}}, slices.AppendSeq([]string{name}, maps.Keys(callbacks)))
		}
	}
	clear(cn.postponed)
}

// sendPostponedAfter sends the postponed commands if a command's reply shows that they are harmless. It needs cn.mu.
func (cn *conn) sendPostponedAfter(command pendingCommand, failure error, held *heldTTLs) {
	if len(cn.postponed) == 0 {
		return
	}
	isCommit := !command.isOptional && failure == nil // other replies are fast even if the disks are slow
	if len(cn.pending) == 0 || isCommit && held.canAfford(time.Since(command.sentAt)) {
		cn.sendPostponed()
	}
}
