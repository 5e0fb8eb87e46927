package resplock

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"
)

// The delay between checks is random, from the interval to twice that.
const (
	minLeaderInterval = 2 * time.Second
	maxLeaderInterval = 30 * time.Second
)

const leaderRole = "master"

// PreferLeader makes the client move its commands to the cluster's leader, which saves a round trip per command.
// It chooses only among [Config.URLs], and stays on its node if the leader is clearly farther away.
//
// Call it after [New]. It also applies to the clients that share c's connections through [Client.MaxHold].
func (c *Client) PreferLeader() {
	r := c.commands
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.search == nil {
		r.search = &leaderSearch{minInterval: minLeaderInterval, interval: minLeaderInterval}
	}
}

// leaderSearch schedules the checks for the leader. commandRoute.mu guards it.
//
// Only a reply starts a check, so an idle client has no timer and sends nothing.
type leaderSearch struct {
	minInterval time.Duration // the constant, unless a test has shortened it
	interval    time.Duration
	notBefore   time.Time
	cancel      context.CancelFunc // of the check in progress, or nil
}

func (s *leaderSearch) schedule(interval time.Duration) {
	s.interval = min(interval, maxLeaderInterval)
	s.notBefore = time.Now().Add(s.interval + rand.N(s.interval))
}

// abort ends the check in progress, because its probe may have the last connection that a node allows.
func (s *leaderSearch) abort() {
	if s != nil && s.cancel != nil {
		s.cancel()
	}
}

// restart aborts the check and ends the backoff, after a failover.
func (s *leaderSearch) restart() {
	if s.abort(); s != nil && s.interval > s.minInterval {
		s.schedule(s.minInterval)
	}
}

func (r *commandRoute) abortProbe() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.search.abort()
}

// checkLeaderIfDue needs r.mu.
func (r *commandRoute) checkLeaderIfDue() {
	s, from := r.search, r.current
	if s == nil || s.cancel != nil || time.Now().Before(s.notBefore) || countNodes(r.nodes) == 1 {
		return
	}
	ctx, cancel := context.WithCancel(from.ctx)
	s.cancel = cancel
	go func() {
		defer cancel()
		role := askRole(ctx, from)
		isOnLeader := role == leaderRole || role != "" && r.findLeader(ctx, from)
		r.mu.Lock()
		defer r.mu.Unlock()
		s.cancel = nil
		switch {
		case isOnLeader:
			s.schedule(s.minInterval)
		case ctx.Err() != nil: // an aborted check neither extends the backoff nor ends it
			s.schedule(s.interval)
		default:
			s.schedule(2 * s.interval)
		}
	}()
}

// findLeader probes the other addresses one at a time, and reports whether the commands have moved.
func (r *commandRoute) findLeader(ctx context.Context, from *conn) bool {
	tried := []string{from.peer()}
	for index, n := range r.nodes {
		if ctx.Err() != nil {
			break
		}
		addresses, _ := n.host.resolve(ctx) // a host whose lookup fails is skipped
		for _, address := range addresses {
			if slices.Contains(tried, address) || ctx.Err() != nil {
				continue
			}
			tried = append(tried, address)
			// The delay lets the previous probe's socket close first.
			probe := dial(index, n.pinnedTo(address), r.dialOptions(minDialInterval))
			isFound := probeLeader(ctx, probe)
			if isFound && !isFarther(probe, from) && r.move(ctx, from, probe) {
				return true
			}
			if probe.close(errSuperseded); isFound {
				return false
			}
		}
	}
	return false
}

// pinnedTo returns the node with a host of its own, so that dialing it cannot change the failover order.
func (n node) pinnedTo(address string) node {
	n.host = &host{addresses: []string{address}, reuseUntil: time.Now().Add(time.Hour)}
	return n
}

// probeLeader reports whether a new connection is the leader's. It asks three times, to measure the round trip.
func probeLeader(ctx context.Context, probe *conn) bool {
	ctx, cancel := context.WithTimeout(ctx, replyTimeout)
	defer cancel()
	select {
	case <-probe.ready:
		for range 3 {
			if askRole(ctx, probe) != leaderRole {
				return false
			}
		}
		return true
	case <-probe.ctx.Done():
	case <-ctx.Done():
	}
	return false
}

// askRole returns the role of a ready connection's node, or "" after a failure. Unlike ROLE, HELLO needs no permission.
func askRole(ctx context.Context, cn *conn) string {
	role := make(chan string, 1)
	if !cn.sendOptional(func(reply any, _ error) { role <- field[string](reply, "role") }, "HELLO", "3") {
		return ""
	}
	select {
	case name := <-role:
		return name
	case <-ctx.Done():
		return ""
	}
}

func isFarther(probe, current *conn) bool {
	return probe.status().roundTrip > 2*current.status().roundTrip+time.Millisecond
}

// move makes the probe the command connection. The old one stays open until its commands have their replies.
func (r *commandRoute) move(ctx context.Context, from, probe *conn) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.dropClosedSuspects()
	if ctx.Err() != nil || r.current != from || !probe.isReady() || len(r.suspects) == maxSuspects {
		return false
	}
	from.isDraining.Store(true)
	r.use(probe)
	r.keepAsSuspect(from)
	from.closeIfDrained()
	return true
}
