// A resplock client for Go, built on go-redis. Copy this file without its main function.
//
//	go mod init example && go get github.com/redis/go-redis/v9
//	go run lock.go 1s 127.0.0.1:7379
//
// It waits in the server's queue, renews the lock, and reports a lost lock. See docs/other-languages.md.
package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"regexp"
	"time"

	"github.com/redis/go-redis/v9"
)

// ErrLockLost means that the lock was lost while the work was running.
var ErrLockLost = errors.New("lost the lock")

var (
	lockLost  = regexp.MustCompile(`^(NOTHELD|NOTOWNER|STALE)\b`)
	retryable = regexp.MustCompile(`^(CLUSTERDOWN|LOADING|BUSY|NOQUORUM|TRYAGAIN|INDOUBT|MOVED)\b`)
)

const (
	waitMs           = 600_000
	waitReplyTimeout = 15 * time.Second // a wait then moves to the next node, in case this one is hung
	replyTimeout     = time.Second
	retryDelay       = 50 * time.Millisecond
	releaseTimeout   = 10 * time.Second
	cleanupTimeout   = 3 * time.Second // for a canceled wait or a lost lock, which expire anyway
)

// WithLock acquires the named lock, runs work, releases the lock, and returns the work's error.
//
// addresses are the nodes. ttl is how long the lock outlives this process if it crashes. The work should send the
// fencing token with its writes, and stop when its context is done. If the lock was lost, the error wraps ErrLockLost.
//
// Canceling ctx cancels the wait, or asks the work to stop. The lock is renewed until the work returns.
func WithLock(ctx context.Context, addresses []string, name string, ttl time.Duration,
	work func(ctx context.Context, token int64) error) (err error) {
	l := &lock{addresses: addresses, name: name, owner: rand.Text(), ttl: ttl}
	defer l.disconnect()
	if err := l.acquire(ctx); err != nil {
		l.abandon()
		return err
	}

	workCtx, stopWork := context.WithCancelCause(ctx)
	defer stopWork(nil)
	// Renewal must not depend on ctx: canceled work needs the lock until it has stopped.
	renewCtx, stopRenewing := context.WithCancel(context.Background())
	losses := make(chan error)
	go func() {
		loss := l.keepRenewing(renewCtx)
		stopWork(loss)
		losses <- loss
	}()
	defer func() { // also runs if the work panics
		stopRenewing()
		if loss := <-losses; loss != nil {
			l.abandon()
			err = errors.Join(loss, err)
		} else if releaseErr := l.release(); releaseErr != nil {
			err = errors.Join(err, releaseErr)
		}
	}()
	return work(workCtx, l.token)
}

type lock struct {
	addresses   []string
	name, owner string
	ttl         time.Duration
	token       int64         // the fencing token
	deadline    time.Time     // the lock is guaranteed to be held until then
	node        int           // the index of the current address
	client      *redis.Client // the connection to that address, or nil
}

func (l *lock) acquire(ctx context.Context) error {
	for {
		r, err := l.send(ctx, waitReplyTimeout,
			"LOCK.ACQUIRE", "TTL", l.ttl.Milliseconds(), "WAIT", waitMs, "REQUEST", rand.Text())
		if err != nil {
			return err
		}
		if fields := r.reply.([]any); fields[1] == "granted" {
			l.token = fields[3].(int64)
			// The grant may be old, so only a renewal gives a deadline.
			if err := l.renew(ctx); !isReply(err, lockLost) {
				return err
			}
		}
	}
}

// abandon leaves the queue, and releases a grant whose reply has not arrived. At least one of the two fails.
func (l *lock) abandon() {
	ctx, cancel := context.WithTimeout(context.Background(), cleanupTimeout)
	defer cancel()
	_, _ = l.send(ctx, replyTimeout, "LOCK.CANCEL")
	_, _ = l.send(ctx, replyTimeout, "LOCK.RELEASE")
}

// keepRenewing returns nil when ctx is done, or an error when the lock is lost.
func (l *lock) keepRenewing(ctx context.Context) error {
	for sleep(ctx, l.ttl/3) {
		untilDeadline, cancel := context.WithDeadline(ctx, l.deadline)
		err := l.renew(untilDeadline)
		cancel()
		if err != nil && ctx.Err() == nil {
			return l.lost(err)
		}
	}
	return nil
}

func (l *lock) renew(ctx context.Context) error {
	r, err := l.send(ctx, l.ttl/6, "LOCK.RENEW", "VERSION", l.token, "TTL", l.ttl.Milliseconds())
	if err == nil {
		l.deadline = r.sentAt.Add(l.ttl * 98 / 100) // the server started the TTL later; 2% allows for clock drift
	}
	return err
}

func (l *lock) release() error {
	ctx, cancel := context.WithTimeout(context.Background(), releaseTimeout)
	defer cancel()
	r, err := l.send(ctx, replyTimeout, "LOCK.RELEASE", "VERSION", l.token)
	switch {
	case !isReply(err, lockLost):
		return err
	case r.isRetry: // an earlier attempt may have succeeded, and its reply was lost
		return nil
	default:
		return l.lost(err)
	}
}

func (l *lock) lost(cause error) error {
	return fmt.Errorf("%w %s: %v", ErrLockLost, l.name, cause)
}

type result struct {
	reply   any
	sentAt  time.Time // when the last attempt was sent
	isRetry bool      // whether an earlier attempt was sent
}

// send sends an idempotent command for this lock and owner to each node in turn, until one replies or ctx is done.
func (l *lock) send(ctx context.Context, timeout time.Duration, command string, options ...any) (r result, err error) {
	for ctx.Err() == nil {
		if err = l.connect(ctx); err == nil {
			r.isRetry, r.sentAt = !r.sentAt.IsZero(), time.Now()
			r.reply, err = l.call(ctx, timeout, append([]any{command, l.name, l.owner}, options...)...)
		}
		var rejection redis.Error
		isFinal := err == nil || errors.As(err, &rejection) && !isReply(err, retryable)
		if isFinal {
			return r, err
		}
		l.disconnect()
		l.node = (l.node + 1) % len(l.addresses)
		sleep(ctx, retryDelay)
	}
	return r, fmt.Errorf("%s: %w", command, ctx.Err())
}

func (l *lock) connect(ctx context.Context) error {
	if l.client != nil {
		return nil
	}
	l.client = redis.NewClient(&redis.Options{
		Addr: l.addresses[l.node], Protocol: 2, MaxRetries: -1, DialerRetries: 1,
		ReadTimeout: -1, ContextTimeoutEnabled: true, // each command has its own timeout
	})
	_, err := l.call(ctx, replyTimeout, "PING") // do not start a long wait on a hung node
	return err
}

func (l *lock) call(ctx context.Context, timeout time.Duration, args ...any) (any, error) {
	// go-redis obeys a context's deadline, but only closing the client interrupts a blocked read.
	client := l.client
	defer context.AfterFunc(ctx, func() { client.Close() })()
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return client.Do(ctx, args...).Result()
}

func (l *lock) disconnect() {
	if l.client != nil {
		l.client.Close()
		l.client = nil
	}
}

func isReply(err error, codes *regexp.Regexp) bool {
	return err != nil && codes.MatchString(err.Error())
}

// sleep returns true after the duration, or false as soon as ctx is done.
func sleep(ctx context.Context, duration time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(duration):
		return true
	}
}

// main is a demo: it holds the lock five times, for the given duration each.
func main() {
	duration, err := time.ParseDuration(os.Args[1])
	if err != nil {
		panic(err)
	}
	for range 5 {
		err := WithLock(context.Background(), os.Args[2:], "example", 10*time.Second,
			func(ctx context.Context, token int64) error {
				fmt.Println("started", token)
				if sleep(ctx, duration) {
					fmt.Println("finished", token)
				} else {
					fmt.Println("lost", token)
				}
				return nil
			})
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
		}
	}
}
