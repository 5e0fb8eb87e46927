package resplock

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"time"
)

// backoff is an exponential backoff with jitter.
type backoff struct {
	delay, max         time.Duration
	multiplier, jitter float64
}

// newBackoff returns the backoff for failed nodes. An election takes at most about a second.
func newBackoff() backoff {
	return backoff{delay: 20 * time.Millisecond, max: time.Second, multiplier: 2, jitter: 0.3}
}

func (b *backoff) next() time.Duration {
	delay := float64(min(b.delay, b.max))
	b.delay = time.Duration(delay * b.multiplier)
	return time.Duration(delay * (1 + b.jitter*(2*rand.Float64()-1)))
}

// sleep returns true after the delay, or false as soon as ctx is done.
func sleep(ctx context.Context, delay time.Duration) bool {
	if delay > 0 {
		select {
		case <-ctx.Done():
		case <-time.After(delay):
		}
	}
	return ctx.Err() == nil
}

// call is an idempotent command, and the state of its retries.
type call struct {
	patience     time.Duration // how long a node may be silent before the next one is tried as well
	retryTimeout time.Duration // counted from the first failure; 0 means no limit
	deadline     time.Time     // no retry starts after it, once every node was tried; zero means no limit
	nodes        []node
	backoff      backoff
	isUrgent     bool // a renewal or a release, which no other command of this client may hold up
	isOptional   bool // see conn.sendOptional
	onSend       func(*conn)
	onFailure    func(error)
	isWellFormed func(reply any) bool // nil if no lock depends on the reply

	suspended    time.Duration // read before the first send, so that a suspend during the call counts against a TTL
	firstSentAt  time.Time
	last         outcome // of the copy that ended last
	inDoubt      bool    // a copy without a definite reply may have taken effect
	failures     int
	failingSince time.Time
	failure      error
}

func (c *Client) newCall() *call {
	return &call{patience: replyTimeout, retryTimeout: c.retryTimeout, nodes: c.nodes, backoff: newBackoff(), suspended: suspended()}
}

func (c *call) recordSend(cn *conn, sentAt time.Time) {
	c.firstSentAt = cmp.Or(c.firstSentAt, sentAt)
	if c.onSend != nil {
		c.onSend(cn)
	}
}

// record notes how a copy has ended. It closes the connection if another node might do better.
//
// It turns a malformed reply into a connection failure: the command may or may not have been executed.
func (c *call) record(o *outcome) {
	if o.err == nil && c.isWellFormed != nil && !c.isWellFormed(o.reply) {
		o.err = fmt.Errorf("%s: malformed reply %.100s", o.conn.address, fmt.Sprint(o.reply))
		o.conn.close(o.err)
	}
	c.last = *o
	_, isReply := o.err.(*ServerError)
	if !o.sentAt.IsZero() && o.err != nil && (!isReply || hasCode(o.err, "INDOUBT")) {
		c.inDoubt = true
	}
	// After INDOUBT, a wait only needs to be repeated: a late copy of its request may have displaced it.
	if isReply && !isFinal(o.err) && !hasCode(o.err, "BUSY") && !(hasCode(o.err, "INDOUBT") && o.conn.isForWaits) {
		// The connection's other commands get an error without a code, because their outcome is unknown.
		o.conn.close(fmt.Errorf("%s: %v", o.conn.address, o.err))
	}
}

// fail returns the delay before the next attempt, or an error if there must be none.
func (c *call) fail(failure error) (time.Duration, error) {
	delay := c.backoff.next()
	c.failures++
	if !c.deadline.IsZero() && time.Until(c.deadline) < delay && c.failures >= countNodes(c.nodes) {
		return 0, fmt.Errorf("%w: %w", ErrUnavailable, failure)
	}
	return delay, c.checkRetryTimeout(failure, delay)
}

// timeOut is like fail, for a copy whose reply is overdue but may still arrive.
func (c *call) timeOut(failure error) error { return c.checkRetryTimeout(failure, 0) }

func (c *call) recordFailure(failure error) {
	c.failure, c.failingSince = failure, cmp.Or(c.failingSince, time.Now())
	if c.onFailure != nil {
		c.onFailure(failure)
	}
}

func (c *call) checkRetryTimeout(failure error, delay time.Duration) error {
	c.recordFailure(failure)
	if c.retryTimeout > 0 && time.Since(c.failingSince)+delay > c.retryTimeout {
		return fmt.Errorf("%w: %w", ErrUnavailable, failure)
	}
	return nil
}

// forgetFailures restarts the backoff and the retry timeout.
func (c *call) forgetFailures() {
	c.backoff, c.failures, c.failingSince, c.failure = newBackoff(), 0, time.Time{}, nil
}

// interruption returns the error of a call whose context has ended.
func (c *call) interruption(ctx context.Context) error {
	switch {
	case context.Cause(ctx) == errOverdue:
		return fmt.Errorf("%w: %w", ErrUnavailable, cmp.Or(c.failure, errOverdue))
	case c.failure != nil && ctx.Err() == context.DeadlineExceeded:
		return fmt.Errorf("%w: %w: %w", ctx.Err(), ErrUnavailable, c.failure)
	}
	return ctx.Err()
}
