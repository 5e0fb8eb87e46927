package resplock

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"slices"
	"time"
)

const (
	maxWait = 10 * time.Minute // the server's limit on WAIT
	// A waiting connection is silent, and so is a hung node. After each slice, the wait therefore moves to the
	// next node, where the same REQUEST resumes its queue position.
	waitSlice = 10 * time.Second
	// The server remembers a REQUEST for this long, so a later cancellation is useless.
	cancelTimeout = 10 * time.Minute
)

// errExpiredGrant means that a grant ended before the caller got it, so the acquire can start again.
var errExpiredGrant = errors.New("the grant expired before it arrived")

// Acquire waits for the named lock. The caller must call [Lock.Release].
//
// ctx limits only the wait, and has no effect on a lock that was returned. The error matches ctx.Err(),
// [ErrHeld] after [Options.Wait], [ErrUnavailable] or [ErrClosed], or wraps a [*ServerError].
func (c *Client) Acquire(ctx context.Context, name string, options *Options) (*Lock, error) {
	return c.acquire(ctx, name, options, (*acquisition).wait)
}

// TryAcquire is like [Client.Acquire], but fails with [ErrHeld] instead of waiting.
func (c *Client) TryAcquire(ctx context.Context, name string, options *Options) (*Lock, error) {
	return c.acquire(ctx, name, options, (*acquisition).try)
}

// acquisition is the state of one call of Acquire or TryAcquire.
type acquisition struct {
	Options
	client   *Client
	name     string
	args     []string
	deadline time.Time // the end of the wait; zero means no limit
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

// try requests the lock on the shared connection, without waiting.
func (a *acquisition) try(ctx context.Context) (*Lock, error) {
	for {
		if lock, err := a.request(ctx, a.client.send); err != errExpiredGrant {
			return lock, err
		}
	}
}

// wait joins the queue only if the lock is held, so an uncontended lock needs no connection of its own.
func (a *acquisition) wait(ctx context.Context) (*Lock, error) {
	if a.Wait > 0 {
		a.deadline = time.Now().Add(a.Wait)
	}
	lock, err := a.try(ctx)
	held, isHeld := err.(*HeldError)
	if !isHeld {
		return lock, err
	}
	for delay, advised := held.RetryAfter, held.advised; a.remaining() > 0; {
		lock, err = a.request(ctx, a.sendWaiting)
		if hasCode(err, "QUEUEFULL") {
			if !sleep(ctx, min(delay, a.remaining())) {
				return nil, ctx.Err()
			}
			delay = advised.next()
		} else if latest, isHeld := err.(*HeldError); isHeld {
			held = latest
		} else if err != errExpiredGrant {
			return lock, err
		}
	}
	return nil, held
}

func (a *acquisition) remaining() time.Duration {
	if a.deadline.IsZero() {
		return maxWait
	}
	return min(time.Until(a.deadline), maxWait)
}

// request makes one attempt. Unless it returns a lock, it leaves no waiter or grant behind.
//
// Each attempt has a new owner and REQUEST, so a delayed command can never affect a later attempt.
func (a *acquisition) request(ctx context.Context,
	send func(context.Context, *call, ...string) (any, error)) (*Lock, error) {
	id := rand.Text()
	lock := &Lock{client: a.client, name: a.name, owner: a.client.name + ":" + id, ttl: a.TTL}
	call := a.client.newCall()
	call.deadline = a.deadline
	reply, err := send(ctx, call, slices.Concat([]string{"LOCK.ACQUIRE", a.name, lock.owner, "REQUEST", id}, a.args)...)
	if err != nil {
		if call.inDoubt {
			a.client.cancel(a.name, lock.owner, id)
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
		lock.ttlStart = call.firstSentAt
		if time.Since(lock.ttlStart) > a.TTL/10 {
			err = lock.renew(ctx, a.client.newCall())
		}
		if isGone(err) {
			return nil, errExpiredGrant
		}
		if err = cmp.Or(err, ctx.Err()); err == nil {
			if time.Until(lock.deadline()) > 0 {
				return lock, nil
			}
			err = errExpiredGrant // the renewal's reply took longer than the TTL
		}
	default:
		err = fmt.Errorf("unexpected reply %v", reply)
	}
	a.client.cancel(a.name, lock.owner, id)
	return nil, err
}

// sendWaiting is like Client.send, but adds WAIT, and uses a connection of its own.
func (a *acquisition) sendWaiting(ctx context.Context, call *call, args ...string) (any, error) {
	for cn := a.client.waitConn(); ; cn = a.client.dial(cn.node + 1) {
		wait := max(a.remaining(), time.Millisecond)
		isLastSlice := wait <= waitSlice
		call.timeout = waitSlice
		if isLastSlice {
			call.timeout = wait + replyTimeout
		}
		reply, err := call.try(ctx, cn, append(args, "WAIT", milliseconds(wait))...)
		if isFinal(err) {
			a.client.recycle(cn)
			return reply, err
		}
		cn.close(net.ErrClosed)
		// A node that shuts down ends its waits with INDOUBT. Any other error reply counts as a failure.
		_, isReply := err.(*ServerError)
		isInterrupted := !isReply || hasCode(err, "INDOUBT")
		if isInterrupted && !call.lastSentAt.IsZero() && (ctx.Err() != nil || time.Since(call.lastSentAt) > replyTimeout) {
			// The request was waiting normally, so earlier failures no longer count.
			call.backoff, call.failingSince, call.failure = newBackoff(), time.Time{}, nil
			if errors.Is(err, errNoReply) && !isLastSlice {
				continue
			}
		}
		if err := call.pause(ctx, err); err != nil {
			return nil, err
		}
	}
}

// cancel withdraws a request that the server may have queued, may have granted, or may receive later.
//
// It blocks briefly, and then continues in the background: a frozen node may execute the request when it
// resumes, and no client would release that lock.
func (c *Client) cancel(name, owner, request string) {
	select {
	case c.canceling <- struct{}{}:
	default:
		return
	}
	ctx, finish := context.WithTimeout(c.closed, cancelTimeout)
	send := func(args ...string) error {
		_, err := c.send(ctx, &call{timeout: cleanupTimeout, backoff: newBackoff()}, args...)
		return err
	}
	c.attempts.Add(1)
	go func() {
		defer func() { finish(); <-c.canceling; c.attempts.Done() }()
		err := send("LOCK.CANCEL", name, owner, "REQUEST", request)
		if err != nil && isFinal(err) && !hasCode(err, "OOM") { // after OOM, there is nothing to undo
			// Below feature level 16, REQUEST is an error. At least one of the older commands fails.
			_ = send("LOCK.CANCEL", name, owner)
			_ = send("LOCK.RELEASE", name, owner)
		}
	}()
	sleep(ctx, cleanupTimeout)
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
