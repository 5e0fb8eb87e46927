package resplock

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"time"
)

const (
	maxWait  = 10 * time.Minute // the server's limit on WAIT
	maxTries = 3                // the requests of a TryAcquire whose grants keep expiring
)

var (
	// errExpiredGrant means that a grant ended before the caller got it, so the acquire can start again.
	errExpiredGrant = fmt.Errorf("%w: each grant expired before its reply arrived; use a longer TTL", ErrUnavailable)
	// errOverdue ends a call whose time limit has passed, and whose replies are no longer expected.
	errOverdue = errors.New("no reply within the time limit")
)

// Acquire waits for the named lock. The caller must call [Lock.Release].
//
// ctx limits only the wait, and has no effect on a lock that was returned. The error matches ctx.Err(),
// [ErrHeld] after [Options.Wait], [ErrUnavailable] or [ErrClosed], or wraps a [*ServerError]. If no node was
// reachable at the deadline of ctx, it matches both ctx.Err() and [ErrUnavailable].
func (c *Client) Acquire(ctx context.Context, name string, options *Options) (*Lock, error) {
	if options != nil && options.MinHold > 0 && options.Wait == 0 {
		return c.TryAcquire(ctx, name, options)
	}
	return c.acquire(ctx, name, options, (*acquisition).wait)
}

// TryAcquire is like [Client.Acquire], but fails with [ErrHeld] instead of waiting.
func (c *Client) TryAcquire(ctx context.Context, name string, options *Options) (*Lock, error) {
	return c.acquire(ctx, name, options, (*acquisition).try)
}

// acquisition is the state of one call of Acquire or TryAcquire.
type acquisition struct {
	Options
	client     *Client
	name       string
	args       []string
	deadline   time.Time // the end of the wait; zero means no limit
	waitEndsAt time.Time // the earliest time at which the server can end the current wait as timed out
}

func (c *Client) acquire(ctx context.Context, name string, options *Options,
	run func(*acquisition, context.Context) (*Lock, error)) (lock *Lock, err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("resplock: acquire %q: %w", name, err)
		}
	}()
	a := &acquisition{Options: *cmp.Or(options, &Options{}), client: c, name: name}
	a.TTL = cmp.Or(a.TTL, defaultTTL)
	if a.args, err = a.Options.args(); err != nil {
		return nil, err
	}
	if c.maxHold != nil && *c.maxHold <= 0 {
		return nil, fmt.Errorf("MaxHold must be positive, got %v", *c.maxHold)
	}
	if !c.startAttempt() {
		return nil, ErrClosed
	}
	defer c.attempts.Done()
	untilClosed, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(c.closing, cancel)()

	if lock, err = run(a, untilClosed); err == nil {
		lock.start(ctx)
	} else if err == context.Canceled && ctx.Err() == nil {
		err = ErrClosed
	}
	return lock, err
}

// try requests the lock without waiting.
func (a *acquisition) try(ctx context.Context) (lock *Lock, err error) {
	for range maxTries {
		if lock, err = a.request(ctx, a.sendTry); err != errExpiredGrant {
			break
		}
	}
	return lock, err
}

// wait joins the queue only if the lock is held, so an uncontended lock needs no wait connection.
func (a *acquisition) wait(ctx context.Context) (*Lock, error) {
	if a.Wait > 0 {
		a.deadline = time.Now().Add(a.Wait)
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadlineCause(ctx, a.deadline.Add(replyTimeout), errOverdue)
		defer cancel()
	}
	lock, err := a.request(ctx, a.sendTry)
	for err == errExpiredGrant && a.remaining() > 0 {
		lock, err = a.request(ctx, a.sendTry)
	}
	held, isHeld := err.(*HeldError)
	if !isHeld {
		return lock, err
	}
	for delay, advised := held.RetryAfter, held.advised; a.remaining() > 0; {
		lock, err = a.request(ctx, a.sendWaiting)
		_, isHeld = err.(*HeldError)
		switch {
		case hasCode(err, "QUEUEFULL"):
			if !sleep(ctx, min(delay, a.remaining())) && context.Cause(ctx) != errOverdue {
				return nil, ctx.Err()
			}
			err, delay = held, advised.next()
		case isHeld && time.Now().Before(a.waitEndsAt):
			return nil, err // an operator has sent CLIENT UNBLOCK
		case !isHeld && err != errExpiredGrant:
			return lock, err
		}
	}
	return nil, err
}

func (a *acquisition) remaining() time.Duration {
	if a.deadline.IsZero() {
		return maxWait
	}
	return min(time.Until(a.deadline), maxWait)
}

// request is one attempt to acquire the lock. Its copies all have the same owner and REQUEST.
type request struct {
	*call
	id       string
	args     []string // without WAIT
	waitConn *conn    // the wait connection that it was last sent on, if any
}

func (a *acquisition) sendTry(ctx context.Context, r *request) (any, error) {
	return a.client.send(ctx, r.call, r.args...)
}

// request makes one attempt. Unless it returns a lock, it leaves no waiter or grant behind.
//
// Each attempt has a new owner and REQUEST, so a delayed command can never affect a later attempt.
func (a *acquisition) request(ctx context.Context, send func(context.Context, *request) (any, error)) (*Lock, error) {
	r := &request{call: a.client.newCall(), id: rand.Text()}
	lock := &Lock{name: a.name, owner: a.client.name + ":" + r.id, hold: &hold{client: a.client, ttl: a.TTL}}
	r.args = slices.Concat([]string{"LOCK.ACQUIRE", a.name, lock.owner, "REQUEST", r.id}, a.args)
	r.deadline, r.isWellFormed = a.deadline, a.isWellFormed
	reply, err := send(ctx, r)
	if err != nil {
		if r.inDoubt {
			a.client.cancel(a.name, lock.owner, r.id, r.waitConn)
		}
		return nil, err
	}
	switch field[string](reply, "status") {
	case "held", "timeout":
		return nil, newHeldError(reply)
	case "lost":
		return nil, errExpiredGrant
	case "granted":
		lock.token, lock.slot = field[int64](reply, "version"), -1
		if a.Slot {
			lock.slot = int(field[int64](reply, "slot"))
		}
		// A repeated REQUEST does not restart the TTL, so it counts from the first send. If that was long ago,
		// as after a wait, only a renewal gives a useful deadline.
		lock.ttlStart = r.firstSentAt.Add(r.suspended)
		if time.Since(lock.afterStart(0)) > a.TTL/10 {
			err = lock.renew(ctx, lock.newCall())
		}
		if isGone(err) {
			return nil, errExpiredGrant
		}
		if context.Cause(ctx) != errOverdue { // a grant that has arrived is used, however late
			err = cmp.Or(err, ctx.Err())
		}
		if err == nil {
			if time.Until(lock.deadline()) > 0 {
				return lock, nil
			}
			err = errExpiredGrant // the renewal's reply took longer than the TTL
		}
	}
	a.client.cancel(a.name, lock.owner, r.id, nil)
	return nil, err
}

// isWellFormed reports whether a reply has a known status and, if it is a grant, all that the caller relies on.
func (a *acquisition) isWellFormed(reply any) bool {
	switch field[string](reply, "status") {
	case "held", "timeout", "lost":
		return true
	case "granted":
		slot, hasSlot := field[any](reply, "slot").(int64)
		return field[int64](reply, "version") > 0 && (!a.Slot || hasSlot && slot >= 0)
	}
	return false
}

func newHeldError(reply any) *HeldError {
	duration := func(name string) time.Duration { return time.Duration(field[int64](reply, name)) * time.Millisecond }
	return &HeldError{
		Holder:     field[string](reply, "owner"),
		Token:      field[int64](reply, "version"),
		Waiters:    int(field[int64](reply, "waiters")),
		RetryAfter: duration("retry_after_ms"),
		advised: backoff{
			delay:      duration("backoff_initial_ms"),
			max:        duration("backoff_max_ms"),
			multiplier: field[float64](reply, "backoff_multiplier"),
			jitter:     field[float64](reply, "backoff_jitter"),
		},
	}
}
