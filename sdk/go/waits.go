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
	maxWaitDials  = 4 // concurrent handshakes; with more, they can all time out together
	maxIdleConns  = 4 // connections that are kept for later blocking waits
	maxBackoffs   = 2 // how often the timeout doubles after consecutive timeouts
	checkInterval = 250 * time.Millisecond
	idleTimeout   = 30 * time.Second // for a wait connection without waiters
	probeInterval = time.Minute      // how long to remember that a node lacks ASYNCWAIT
)

var errMadeRoom = errors.New("the connection was closed to make room for a renewal")

// waitRoute provides the connections for waits: one that they all share or, if the server lacks ASYNCWAIT,
// one for each.
type waitRoute struct {
	nodes    []node
	commands *commandRoute
	dialing  chan struct{} // a semaphore of maxWaitDials

	mu         sync.Mutex
	followed   *conn // the command connection when unused connections were last checked
	shared     *conn
	waiters    map[string]*waiter // of shared, by REQUEST
	idle       []*conn            // were used for blocking waits
	open       map[*conn]bool
	node       int       // the node to dial next
	timeouts   int       // consecutive
	timedOut   *conn     // the latest connection for a blocking wait, if its handshake has timed out
	notBefore  time.Time // of the next dial
	blockUntil time.Time // until then, waits use connections of their own
}

// waiter receives the replies to a request's waits on the shared connection.
type waiter struct {
	conn    *conn
	replies chan outcome
}

// maxUnanswered bounds the sends of one request that await their replies on the shared connection.
const maxUnanswered = 2

// follow directs the next dial to the node of the command connection, which has just replied. A connection
// that has waiters stays where it is.
func (r *waitRoute) follow() {
	cn := r.commands.last()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.node = cn.node
	r.nodes[cn.node].host.prefer(cn.peer())
	if len(r.waiters) > 0 {
		return
	}
	// Unused connections have no heartbeat, so whatever ended the last command connection may have hit them too.
	if r.followed != cn {
		for _, unused := range append(r.idle, r.shared) {
			if unused != nil {
				unused.close(errSuperseded)
			}
		}
		r.followed, r.shared, r.idle = cn, nil, nil
	} else if r.shared != nil && r.shared.peer() != cn.peer() {
		r.shared.close(errSuperseded)
	}
}

// join registers a request on the shared connection, which may not be ready. It returns nil if the server is
// known to lack ASYNCWAIT.
func (r *waitRoute) join(request string) *waiter {
	r.mu.Lock()
	defer r.mu.Unlock()
	if time.Now().Before(r.blockUntil) {
		return nil
	}
	if r.shared == nil || r.shared.ctx.Err() != nil {
		if r.shared != nil {
			r.moveOn(r.shared)
		}
		r.shared, r.waiters = r.dial(true), map[string]*waiter{}
		r.notBefore = time.Now().Add(max(time.Until(r.notBefore), 0) + minDialInterval)
		go r.monitor(r.shared)
	}
	w := &waiter{conn: r.shared, replies: make(chan outcome, maxUnanswered)}
	r.waiters[request] = w
	return w
}

func (r *waitRoute) leave(request string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.waiters, request)
}

// handlePush handles the end of a wait: "wait", owner, request and reply.
func (r *waitRoute) handlePush(cn *conn, message push) {
	if len(message) < 4 || message[0] != "wait" {
		return
	}
	request, _ := message[2].(string)
	r.mu.Lock()
	defer r.mu.Unlock()
	// Any other message is for a canceled wait, or repeats a grant that is already in use.
	if w := r.waiters[request]; w != nil && w.conn == cn {
		err, _ := message[3].(error)
		w.deliver(message[3], err)
	}
}

func (w *waiter) deliver(reply any, err error) {
	select {
	case w.replies <- outcome{reply: reply, err: err}:
	default: // the server has sent more replies than there were commands
	}
}

// monitor closes the shared connection if its node hangs, or once it is no longer used.
func (r *waitRoute) monitor(cn *conn) {
	for sleep(cn.ctx, checkInterval) {
		s, timeout := cn.status(), r.timeout()
		r.mu.Lock()
		switch {
		case r.shared != cn: // it serves blocking waits now
			r.mu.Unlock()
			return
		case s.overdue > timeout:
			cn.close(cn.noReply())
		case len(r.waiters) == 0 && s.silence > idleTimeout:
			cn.close(errSuperseded)
		case len(r.waiters) > 0 && s.isDrained && s.silence > replyTimeout && cn.hasAsyncWait:
			r.timeouts = 0
			cn.send(ignoreReply, "HELLO", "3") // unlike PING, this needs no permission
		}
		r.mu.Unlock()
	}
}

// timeout returns how long a handshake or a reply may take. It adapts to slow links and overloaded nodes.
func (r *waitRoute) timeout() time.Duration {
	roundTrip := r.commands.last().status().roundTrip
	r.mu.Lock()
	defer r.mu.Unlock()
	return max(replyTimeout<<r.timeouts, 4*roundTrip)
}

// moveOn selects the next node after a connection has failed. It needs r.mu.
func (r *waitRoute) moveOn(cn *conn) {
	failure := context.Cause(cn.ctx)
	r.commands.avoid(cn, failure)
	if cn.node == r.node && failure != errSuperseded {
		r.node = (r.node + 1) % len(r.nodes)
	}
	// A lookup needs no longer timeout, because it continues in the background.
	if errors.Is(failure, errNoReply) && !cn.isLookingUp.Load() {
		r.timeouts = min(r.timeouts+1, maxBackoffs)
	}
}

// dial needs r.mu.
func (r *waitRoute) dial(asyncWait bool) *conn {
	r.commands.abortProbe()
	options := dialOptions{delay: max(time.Until(r.notBefore), 0), asyncWait: asyncWait, onPush: r.handlePush}
	cn := dial(r.node, r.nodes[r.node], options)
	r.open[cn] = true
	context.AfterFunc(cn.ctx, func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		delete(r.open, cn)
	})
	return cn
}

// useBlockingWaits records that the shared connection's node has rejected ASYNCWAIT.
func (r *waitRoute) useBlockingWaits(cn *conn) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.shared == cn {
		r.shared, r.idle, r.blockUntil = nil, append(r.idle, cn), time.Now().Add(probeInterval)
	}
}

// awaitDial takes a place in r.dialing. It fails instead if handshakes have been timing out in the meantime, because a
// hung cluster would otherwise cost each waiter in line a timeout of its own.
func (r *waitRoute) awaitDial(ctx context.Context) error {
	timedOut := func() *conn {
		r.mu.Lock()
		defer r.mu.Unlock()
		return r.timedOut
	}
	before := timedOut()
	select {
	case r.dialing <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}
	if cn := timedOut(); cn != nil && cn != before {
		<-r.dialing
		return cn.noReply()
	}
	return nil
}

// blockingConn returns a connection for one blocking wait, once it is ready or has failed. The caller must hold
// a place in r.dialing, which this frees.
func (r *waitRoute) blockingConn(ctx context.Context, mayReuse bool) *conn {
	defer func() { <-r.dialing }()
	timeout := r.timeout()
	r.mu.Lock()
	for mayReuse && len(r.idle) > 0 {
		cn := r.idle[0]
		if r.idle = r.idle[1:]; cn.node == r.node && cn.ctx.Err() == nil {
			r.mu.Unlock()
			return cn
		}
		cn.close(net.ErrClosed)
	}
	cn := r.dial(false)
	r.mu.Unlock()
	select {
	case <-cn.ready:
		r.mu.Lock()
		defer r.mu.Unlock()
		r.timeouts, r.timedOut = 0, nil
	case <-time.After(timeout - cn.status().silence):
		cn.close(cn.noReply())
		r.mu.Lock()
		defer r.mu.Unlock()
		r.timedOut = cn
	case <-ctx.Done():
		cn.close(errSuperseded)
	case <-cn.ctx.Done():
	}
	return cn
}

// recycle takes back the connection of a blocking wait. If it is still open, it saves the next wait a handshake.
func (r *waitRoute) recycle(cn *conn) {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case cn.ctx.Err() != nil:
		r.moveOn(cn)
	case len(r.idle) < maxIdleConns:
		r.idle = append(r.idle, cn)
	default:
		cn.close(net.ErrClosed)
	}
}

// makeRoom frees a connection on a node that has rejected the command connection for a connection limit.
func (r *waitRoute) makeRoom(node int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.notBefore = time.Now().Add(replyTimeout)
	hasClosed := false
	for cn := range r.open {
		// A dial in progress would take the free connection.
		if isReady := cn.isReady(); cn.node == node && cn.ctx.Err() == nil && !(isReady && hasClosed) {
			cn.close(errMadeRoom)
			hasClosed = hasClosed || isReady
		}
	}
	r.idle = slices.DeleteFunc(r.idle, func(cn *conn) bool { return cn.ctx.Err() != nil })
}

func (r *waitRoute) close() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for cn := range r.open {
		cn.close(net.ErrClosed)
	}
}
