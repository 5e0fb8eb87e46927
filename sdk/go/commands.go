package resplock

import (
	"context"
	"errors"
	"net"
	"slices"
	"sync"
	"time"
)

const (
	minDialInterval = 20 * time.Millisecond // however many calls are retrying
	maxSuspects     = 3
	suspectTimeout  = 10 * time.Second
)

var errSuperseded = errors.New("another connection replied first")

// commandRoute provides the command connection, which carries every command that does not wait.
//
// A silent node may be hung or only slow. Its connection therefore stays open as a suspect while the next
// node is dialed, and the connection that replies first is used from then on.
type commandRoute struct {
	nodes     []node
	onPush    func(*conn, push)
	failovers *warning
	held      heldTTLs

	mu       sync.Mutex
	current  *conn
	replaced chan struct{} // closed when current changes
	suspects []*conn       // oldest first
	dialedAt time.Time
	search   *leaderSearch // nil without PreferLeader
}

// conn returns the command connection, and a channel that is closed when another takes its place.
func (r *commandRoute) conn() (*conn, <-chan struct{}) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.current == nil {
		r.dial(0)
	} else if r.current.ctx.Err() != nil {
		r.avoid(r.current, context.Cause(r.current.ctx))
		r.dial(r.current.node + 1)
	}
	return r.current, r.replaced
}

// last returns the latest command connection, which must exist.
func (r *commandRoute) last() *conn {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.current
}

// avoid logs the failure of a command or wait connection, and has later dials try other addresses first.
func (r *commandRoute) avoid(cn *conn, failure error) {
	if failure != errSuperseded && failure != net.ErrClosed {
		r.nodes[cn.node].host.avoid(cn.peer())
		r.failovers.log("node", cn.peer(), failure)
	}
}

// suspect dials the next node because cn is silent, unless another call has already done so.
func (r *commandRoute) suspect(cn *conn) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.current != cn {
		return
	}
	r.dropClosedSuspects()
	if len(r.suspects) == maxSuspects {
		oldest := r.suspects[0]
		if oldest.status().overdue < replyTimeout {
			return // or impatient calls could abort every handshake on a slow link
		}
		oldest.close(oldest.noReply())
		r.suspects = r.suspects[1:]
	}
	r.keepAsSuspect(cn)
	r.avoid(cn, cn.noReply())
	r.dial(cn.node + 1)
}

// dropClosedSuspects needs r.mu.
func (r *commandRoute) dropClosedSuspects() {
	r.suspects = slices.DeleteFunc(r.suspects, func(each *conn) bool { return each.ctx.Err() != nil })
}

// keepAsSuspect leaves a replaced connection open, until it has been silent for suspectTimeout. It needs r.mu.
func (r *commandRoute) keepAsSuspect(cn *conn) {
	r.suspects = append(r.suspects, cn)
	go func() {
		for sleep(cn.ctx, suspectTimeout-cn.status().silence) && r.isSuspect(cn) {
			if cn.status().silence >= suspectTimeout {
				cn.close(cn.noReply())
			}
		}
	}()
}

func (r *commandRoute) isSuspect(cn *conn) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Contains(r.suspects, cn)
}

// onReply returns to a suspect that has replied first, and closes one that is no longer needed.
func (r *commandRoute) onReply(cn *conn) {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch i := slices.Index(r.suspects, cn); {
	case cn == r.current:
		r.checkLeaderIfDue()
	case i < 0:
	case !r.current.isReady():
		r.current.close(errSuperseded)
		r.suspects = slices.Delete(r.suspects, i, i+1)
		r.use(cn)
	default:
		cn.closeIfDrained()
	}
}

func (r *commandRoute) dial(node int) {
	r.search.restart()
	node %= len(r.nodes)
	delay := max(minDialInterval-time.Since(r.dialedAt), 0)
	r.dialedAt = time.Now().Add(delay)
	r.use(dial(node, r.nodes[node], r.dialOptions(delay)))
}

func (r *commandRoute) dialOptions(delay time.Duration) dialOptions {
	return dialOptions{delay: delay, held: &r.held, onPush: r.onPush, onReply: r.onReply}
}

func (r *commandRoute) use(cn *conn) {
	if r.current != nil {
		close(r.replaced)
	}
	cn.isDraining.Store(false)
	r.current, r.replaced = cn, make(chan struct{})
}

func (r *commandRoute) close() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.current != nil {
		for _, cn := range append(r.suspects, r.current) {
			cn.close(net.ErrClosed)
		}
	}
}

// outcome is how one copy of a command has ended. sentAt is zero if the copy could not be sent.
type outcome struct {
	conn   *conn
	sentAt time.Time
	reply  any
	err    error
}

// send sends an idempotent command on the command connection, and retries it until it has a final reply.
func (c *Client) send(ctx context.Context, call *call, args ...string) (any, error) {
	d := delivery{call: call, route: c.commands, args: args, outcomes: make(chan outcome, maxSuspects+1)}
	if deadline, ok := ctx.Deadline(); ok && !call.isUrgent {
		d.limit = time.Until(deadline)
		d.shareLimit()
	}
	defer func() { call.inDoubt = call.inDoubt || len(d.unanswered) > 0 }()
	for notBefore := (time.Time{}); ; {
		o := d.next(ctx, notBefore)
		if o.conn == nil {
			return nil, o.err
		}
		call.record(&o)
		// A rejected login says nothing about the copies on other connections.
		if isFinal(o.err) && (!o.sentAt.IsZero() || len(d.unanswered) == 0) {
			return o.reply, o.err
		}
		if call.isUrgent && o.sentAt.IsZero() && isConnectionLimit(o.err) {
			c.waits.makeRoom(o.conn.node)
		}
		delay, err := call.fail(o.err)
		if err != nil {
			return nil, err
		}
		notBefore = time.Now().Add(delay)
	}
}

// delivery tracks the copies of one command, of which each connection has at most one.
type delivery struct {
	*call
	route      *commandRoute
	args       []string
	outcomes   chan outcome // has room for every unanswered copy
	unanswered []*conn
	limit      time.Duration // within which every node must be tried; 0 means no limit
}

// shareLimit shortens the patience, so that each known node gets a part of the limit.
func (d *delivery) shareLimit() {
	if d.limit > 0 {
		d.patience = min(d.patience, max(d.limit/time.Duration(countNodes(d.nodes)+1), minPatience))
	}
}

// next sends a copy no earlier than notBefore, and another whenever the command connection is replaced. It
// returns the first outcome of any copy, or one without a connection if the call must end.
func (d *delivery) next(ctx context.Context, notBefore time.Time) outcome {
	var (
		cn                      *conn // nil during the backoff
		replaced, ready, failed <-chan struct{}
		window                  chan<- struct{}
		isReplaced              bool // since the timer last fired
	)
	timer := time.NewTimer(d.patience)
	defer timer.Stop()
	follow := func() {
		cn, replaced = d.route.conn()
		ready, failed, window = nil, nil, nil
		if !slices.Contains(d.unanswered, cn) && len(d.unanswered) < cap(d.outcomes) {
			if !d.trySendCopy(cn) {
				ready, failed = cn.ready, cn.ctx.Done()
			}
		}
	}
	if delay := time.Until(notBefore); delay > 0 {
		timer.Reset(delay)
	} else if ctx.Err() == nil {
		if follow(); ready != nil {
			// Earlier silence counts, or calls shorter than minPatience would never leave a hung handshake.
			timer.Reset(d.patience - cn.status().overdue)
		}
	}
	for ctx.Err() == nil {
		select {
		case <-ready:
			if ready = nil; !d.isUrgent && !d.isOptional {
				window = cn.window
			} else if d.sendCopy(cn) {
				failed = nil
			}
		case window <- struct{}{}:
			if window = nil; d.sendCopy(cn) {
				failed = nil
			}
		case o := <-d.outcomes:
			d.unanswered = slices.DeleteFunc(d.unanswered, func(each *conn) bool { return each == o.conn })
			return o
		case <-failed:
			if err := context.Cause(cn.ctx); err != errSuperseded {
				return outcome{conn: cn, err: err}
			}
			follow()
			isReplaced = true
		case <-replaced:
			// The timer keeps running, or less patient calls could postpone it forever with their dials.
			if cn.isDraining.Load() && slices.Contains(d.unanswered, cn) {
				replaced = nil // the node has not failed, so it needs no second copy
			} else if cn.ctx.Err() == nil {
				follow()
				isReplaced = true
			} else {
				replaced = nil // the failure arrives through another case
			}
		case <-timer.C:
			d.shareLimit() // a lookup may have found more nodes
			if cn != nil {
				// A node that still replies to earlier commands is only busy. A replacement has time left too,
				// but only because it is new, so the wait counts toward the retry timeout.
				s := cn.status()
				left := max(d.patience, 2*s.roundTrip) - s.overdue
				if left <= 0 || isReplaced {
					if err := d.timeOut(cn.noReply()); err != nil {
						return outcome{err: err}
					}
				}
				if isReplaced = false; left > 0 {
					timer.Reset(left)
					continue
				}
				d.route.suspect(cn)
			}
			follow()
			timer.Reset(d.patience)
		case <-ctx.Done():
		}
	}
	return outcome{err: d.interruption(ctx)}
}

// trySendCopy is like sendCopy, but first checks that cn is ready and has room. It saves the usual call two selects.
func (d *delivery) trySendCopy(cn *conn) bool {
	if d.isOptional {
		return d.sendCopy(cn)
	}
	if !cn.isReady() {
		return false
	}
	if !d.isUrgent {
		select {
		case cn.window <- struct{}{}:
		default:
			return false
		}
	}
	return d.sendCopy(cn)
}

// sendCopy returns false if the connection has failed. Unless the call is urgent or optional, it holds a place in cn.window.
func (d *delivery) sendCopy(cn *conn) bool {
	sentAt, isUrgent, outcomes := time.Now(), d.isUrgent, d.outcomes
	var isSent bool
	if d.isOptional {
		isSent = cn.sendOptional(func(reply any, err error) {
			if err != nil && cn.ctx.Err() != nil { // it may have been waiting for a login that was rejected
				outcomes <- outcome{conn: cn, err: err}
			} else {
				outcomes <- outcome{cn, sentAt, reply, err}
			}
		}, d.args[0], d.args[1])
	} else {
		isSent = cn.send(func(reply any, err error) {
			if !isUrgent {
				<-cn.window
			}
			outcomes <- outcome{cn, sentAt, reply, err}
		}, d.args...)
	}
	if isSent {
		d.unanswered = append(d.unanswered, cn)
		d.recordSend(cn, sentAt)
	}
	return isSent
}
