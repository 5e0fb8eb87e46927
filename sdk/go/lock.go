package resplock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

const (
	watchDelay   = 500 * time.Millisecond // a shorter hold costs only its acquire and release
	pollInterval = 5 * time.Second        // between renewals, at most, while a lock's watch is postponed
)

var errNotRenewed = errors.New("it was not renewed in time")

// Lock is one acquisition of a lock. It is renewed in the background until it is released or lost, and a
// lost lock is never acquired again.
type Lock struct {
	name, owner string
	token       int64
	slot        int
	ctx         context.Context
	*hold
}

// hold is the state that copies of a Lock share. It is nil in the zero Lock, which applications use as a fake.
// Its times include suspends: each is a monotonic time plus the result of suspended at that time.
type hold struct {
	client    *Client
	ttl       time.Duration
	holdUntil time.Time // the end of the maximum hold time; zero means no limit

	end     context.CancelCauseFunc // the first call decides between released and lost
	timer   *time.Timer             // starts maintain
	stopped chan struct{}           // closed when maintain returns

	// Both request an early renewal, to detect a loss that no watch has covered.
	recheck chan struct{}
	poll    *time.Ticker

	releaseOnce sync.Once
	released    error // what later calls of Release return

	mu       sync.Mutex
	ttlStart time.Time // no later than the time at which the server last started the TTL
}

// Name returns the lock's key.
func (l *Lock) Name() string { return l.name }

// Owner returns the unique ID under which the server knows this acquisition.
func (l *Lock) Owner() string { return l.owner }

// Token returns the fencing token, which is greater than that of every earlier grant. Send it with each
// write, and have the resource reject a token that is lower than one it has seen.
func (l *Lock) Token() int64 { return l.token }

// Slot returns the semaphore slot, from 0 to Limit - 1. It is -1 without [Options.Slot].
func (l *Lock) Slot() int { return l.slot }

// Context returns a context that ends when the lock is lost or released. Its [context.Cause] is the result
// of [Lock.Err]. It has the values of the context that acquired the lock, but not its deadline.
func (l *Lock) Context() context.Context { return l.ctx }

// Err returns nil while the lock is held, and then an error that matches [ErrLost] or [ErrReleased].
//
// It reads the clock, so a process that was paused or suspended sees the loss even before the context has ended.
func (l *Lock) Err() error {
	if l.ctx.Err() == nil {
		if time.Until(l.deadline()) <= 0 {
			l.end(l.lossError(errNotRenewed))
		} else if !l.holdUntil.IsZero() && time.Until(l.holdUntil) <= suspended() {
			l.exceedMaxHold()
		}
	}
	return context.Cause(l.ctx)
}

// Release releases the lock. It takes no context, so that a canceled one cannot leak the lock.
//
// The error matches [ErrLost] if the lock had been lost. After [ErrUnavailable], the client retries in the
// background until the lock expires or the client is closed, and further calls return nil. Otherwise, they
// return the same result.
func (l *Lock) Release() error {
	var outage error
	l.releaseOnce.Do(func() {
		if l.released = l.sendRelease(); errors.Is(l.released, ErrUnavailable) && !errors.Is(l.released, ErrLost) {
			outage, l.released = l.released, nil
		}
	})
	return cmp.Or(outage, l.released)
}

func (l *Lock) start(ctx context.Context) {
	l.client.addUsers(1) // until maintain returns, or is prevented from starting
	l.ctx, l.end = context.WithCancelCause(context.WithoutCancel(ctx))
	l.stopped = make(chan struct{})
	if limit := l.client.maxHold; limit != nil {
		l.holdUntil = time.Now().Add(suspended()).Add(*limit)
		timer := time.AfterFunc(*limit, l.exceedMaxHold)
		context.AfterFunc(l.ctx, func() { timer.Stop() })
	}
	l.timer = time.AfterFunc(min(watchDelay, time.Until(l.renewAt())), l.maintain)
}

func (l *Lock) exceedMaxHold() {
	l.end(l.lossError(fmt.Errorf("it reached its maximum hold time of %v", *l.client.maxHold)))
}

func (l *Lock) sendRelease() error {
	l.client.addUsers(1)
	defer l.client.addUsers(-1)
	_ = l.Err()        // a deadline that has passed is a loss
	l.end(ErrReleased) // from here on, a rejected renewal is not
	if l.timer.Stop() {
		l.client.addUsers(-1)
	} else {
		<-l.stopped // no renewal may follow the release
	}
	args := []string{"LOCK.RELEASE", l.name, l.owner, "VERSION", l.version()}
	call := l.newCall()
	if loss := l.Err(); loss != ErrReleased {
		// The server may still have the lock, and this also ends its lock-delay.
		ctx, cancel := context.WithTimeout(context.Background(), cleanupTimeout)
		defer cancel()
		if _, err := l.client.send(ctx, call, args...); !isFinal(err) {
			l.client.retryRelease(l.deadline(), args)
		}
		return loss
	}
	call.deadline = l.deadline() // after that, the lock expires anyway
	call.retryTimeout = min(call.retryTimeout, max(time.Until(call.deadline), replyTimeout))
	_, err := l.client.send(context.Background(), call, args...)
	switch {
	case err == nil, isGone(err) && call.inDoubt: // an earlier send may have succeeded
		return nil
	case isGone(err):
		return l.lossError(err)
	case !isFinal(err):
		l.client.retryRelease(call.deadline, args)
	}
	return fmt.Errorf("resplock: release %q: %w", l.name, err)
}

// maintain renews and watches the lock until it ends.
func (l *Lock) maintain() {
	defer close(l.stopped)
	defer l.client.addUsers(-1)
	l.client.commands.held.add(l.ttl, 1)
	defer l.client.commands.held.add(l.ttl, -1)
	l.recheck, l.poll = make(chan struct{}, 1), time.NewTicker(pollInterval)
	l.poll.Stop()
	watched := make(chan struct{})
	go func() { l.watch(); close(watched) }()
	for l.awaitRenewal() {
		l.renewByDeadline()
	}
	<-watched
}

// awaitRenewal returns true when a renewal is due, or false if the lock has ended.
func (l *Lock) awaitRenewal() bool {
	select {
	case <-time.After(time.Until(l.renewAt())):
	case <-l.recheck:
	case <-l.poll.C:
	case <-l.ctx.Done():
	}
	return l.Err() == nil
}

// renewByDeadline retries after any error, even a denied permission, until the lock is renewed or has ended.
func (l *Lock) renewByDeadline() {
	ctx, cancel := context.WithDeadline(l.ctx, l.deadline())
	defer cancel()
	call := l.newCall()
	call.retryTimeout, call.backoff.max = 0, min(call.backoff.max, l.ttl/12)
	call.onFailure = func(err error) { l.client.failedRenewals.log("lock", l.name, err) }
	for {
		err := l.renew(ctx, call)
		if err == nil {
			return
		}
		if isGone(err) {
			l.end(l.lossError(err))
			return
		}
		if ctx.Err() == nil {
			call.recordFailure(err)
		}
		if !sleep(ctx, call.backoff.next()) {
			l.end(l.lossError(fmt.Errorf("%w: %w", errNotRenewed, cmp.Or(call.failure, errNoReply))))
			return
		}
	}
}

// newCall returns the call for a renewal or a release. It leaves time to try other nodes before the deadline.
func (l *Lock) newCall() *call {
	call := l.client.newCall()
	call.patience, call.isUrgent = min(max(l.ttl/6, minPatience), replyTimeout), true
	return call
}

func (l *Lock) renew(ctx context.Context, call *call) error {
	call.isWellFormed = func(reply any) bool { return field[int64](reply, "version") == l.token }
	_, err := l.client.send(ctx, call, "LOCK.RENEW", l.name, l.owner, "VERSION", l.version(), "TTL", milliseconds(l.ttl))
	if err == nil {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.ttlStart = call.last.sentAt.Add(call.suspended) // the copy that was answered, which may not be the latest
	}
	return err
}

// watch has the server report a loss immediately. If that fails, the next renewal detects the loss.
func (l *Lock) watch() {
	c := l.client
	select {
	case c.watching <- struct{}{}:
		defer func() { <-c.watching }()
	case <-l.ctx.Done():
		return
	}
	c.watched.Store(l.owner, l)
	defer c.watched.Delete(l.owner)
	for backoff := newBackoff(); ; {
		startedAt := time.Now()
		if !l.watchOnce() {
			return
		}
		// A watch that has worked for a while is repeated immediately, to precede the new connection's renewals.
		if time.Since(startedAt) < backoff.max {
			sleep(l.ctx, backoff.next())
		}
	}
}

// watchOnce watches the lock on one connection. It returns true if another connection is needed.
func (l *Lock) watchOnce() bool {
	var used []*conn
	defer func() {
		for _, cn := range used {
			cn.unwatch(l.owner)
		}
	}()
	call := l.client.newCall()
	call.isOptional, call.retryTimeout, call.onSend = true, 0, func(cn *conn) {
		used = append(slices.DeleteFunc(used, func(each *conn) bool { return each == cn || each.ctx.Err() != nil }), cn)
	}
	if l.ttl/3 > pollInterval {
		l.poll.Reset(pollInterval)
	}
	_, err := l.client.send(l.ctx, call, "LOCK.WATCH", l.owner)
	l.poll.Stop()
	if err != nil {
		return l.ctx.Err() == nil && hasCode(err, "NOAUTH", "WRONGPASS") // the credentials may change
	}
	watching := call.last.conn
	// The lock may have ended before it was watched. LOCK.CHECK would delay the renewals behind it, as any read does.
	select {
	case l.recheck <- struct{}{}:
	default:
	}
	if l.ctx.Err() != nil {
		return false
	}
	if current, replaced := l.client.commands.conn(); current == watching {
		select {
		case <-l.ctx.Done():
		case <-watching.ctx.Done():
		case <-replaced:
		}
	}
	return l.ctx.Err() == nil
}

// watchedLocks maps each watched owner to its *Lock.
type watchedLocks struct{ sync.Map }

// handlePush handles a lost-lock notification: "lock", event, database, key, owner, token and reason.
func (w *watchedLocks) handlePush(_ *conn, message push) {
	if len(message) < 7 || message[0] != "lock" {
		return
	}
	owner, _ := message[4].(string)
	if lock, ok := w.Load(owner); ok {
		reason := strings.TrimSuffix(fmt.Sprintf("%v: %v", message[1], message[6]), ": ")
		l := lock.(*Lock)
		l.end(l.lossError(errors.New(reason)))
	}
}

// deadline returns the time until which the server cannot grant the lock to another owner. The margin
// allows for clock drift.
func (l *Lock) deadline() time.Time { return l.afterStart(l.ttl - l.ttl/50 - 2*time.Millisecond) }

func (l *Lock) renewAt() time.Time { return l.afterStart(l.ttl / 3) }

func (l *Lock) afterStart(d time.Duration) time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.ttlStart.Add(d - suspended())
}

func (l *Lock) version() string { return strconv.FormatInt(l.token, 10) }

func (l *Lock) lossError(reason error) error {
	return fmt.Errorf("resplock: %q: %w: %w", l.name, ErrLost, reason)
}
