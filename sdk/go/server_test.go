package resplock_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	. "resplock"
	"resplock/resplocktest"
)

// TestWithServer runs its subtests against one real node. Each uses its own name as the lock's name.
func TestWithServer(t *testing.T) {
	url := resplocktest.Start(t, "--requirepass", "secret")
	as := func(t *testing.T, user string) *Client {
		return Connect(t, Config{URLs: []string{strings.Replace(url, "//", "//"+user+"@", 1)}})
	}
	client := as(t, ":secret")
	awaitWaiters := func(t *testing.T, count int64) {
		t.Helper()
		Eventually(t, "the queue", func() bool { return Field(Do(t, client, "LOCK.GET", t.Name()), "waiter_count") == count })
	}

	t.Run("goroutines exclude each other with rising tokens", func(t *testing.T) {
		var group sync.WaitGroup
		var holders, highest atomic.Int64
		for range 8 {
			group.Go(func() {
				for range 5 {
					err := client.WithLock(t.Context(), t.Name(), nil, func(_ context.Context, lock *Lock) error {
						defer holders.Add(-1)
						if holders.Add(1) != 1 || highest.Swap(lock.Token()) >= lock.Token() {
							return errors.New("two holders, or a token out of order")
						}
						return nil
					})
					if err != nil {
						t.Error(err)
					}
				}
			})
		}
		group.Wait()
	})

	t.Run("waiters share a connection and are served in order", func(t *testing.T) {
		Do(t, client, "ACL", "SETUSER", "few", "on", ">pw", "~*", "+lock.acquire", "+lock.renew", "+lock.release", "max-connections=2")
		few, order := as(t, "few:pw"), make(chan int, 20)
		holder := MustAcquire(t, few, t.Name(), &Options{TTL: time.Hour})
		for i := range cap(order) {
			go few.WithLock(t.Context(), t.Name(), nil, func(context.Context, *Lock) error { order <- i; return nil })
			awaitWaiters(t, int64(i+1))
		}
		ExpectError(t, holder.Release(), nil)
		for i := range cap(order) {
			Expect(t, "waiter", <-order, i)
		}
	})

	t.Run("long wait keeps its position when it is repeated", func(t *testing.T) {
		impatient := as(t, ":secret")
		SetRefreshInterval(impatient, 20*time.Millisecond)
		holder, result := MustAcquire(t, client, t.Name(), nil), make(chan error, 1)
		go func() {
			result <- impatient.WithLock(t.Context(), t.Name(), nil, func(context.Context, *Lock) error { return nil })
		}()
		awaitWaiters(t, 1)
		first := func(name string) any {
			return Field(Field(Do(t, client, "LOCK.GET", t.Name(), "WAITERS"), "waiters").([]any)[0], name)
		}
		owner := first("owner")
		Do(t, client, "LOCK.ENQUEUE", t.Name(), "latecomer")
		for range 3 {
			timeoutAt := first("timeout_at")
			Eventually(t, "a new WAIT", func() bool { return first("timeout_at") != timeoutAt })
		}
		Expect(t, "first waiter", first("owner"), owner)
		ExpectError(t, holder.Release(), nil)
		ExpectError(t, <-result, nil)
	})

	t.Run("held lock reports its holder", func(t *testing.T) {
		lock := MustAcquire(t, client, t.Name(), nil)
		_, tried := client.TryAcquire(t.Context(), t.Name(), nil)
		_, waited := client.Acquire(t.Context(), t.Name(), &Options{Wait: 200 * time.Millisecond})
		for _, err := range []error{tried, waited} {
			ExpectError(t, err, ErrHeld)
			var held *HeldError
			errors.As(err, &held)
			Expect(t, "holder", []any{held.Holder, held.Token, held.RetryAfter > 0}, []any{lock.Owner(), lock.Token(), true})
		}
	})

	t.Run("canceled wait leaves the queue", func(t *testing.T) {
		lock := MustAcquire(t, client, t.Name(), nil)
		ctx, cancel := context.WithCancel(t.Context())
		result := make(chan error, 1)
		go func() { _, err := client.Acquire(ctx, t.Name(), nil); result <- err }()
		awaitWaiters(t, 1)
		cancel()
		ExpectError(t, <-result, context.Canceled)
		awaitWaiters(t, 0) // its connection stays open, so only a cancellation removes it
		ExpectError(t, lock.Err(), nil)
	})

	t.Run("canceled work keeps the lock beyond its TTL", func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		err := client.WithLock(ctx, t.Name(), &Options{TTL: 3 * time.Second}, func(ctx context.Context, _ *Lock) error {
			cancel()
			<-ctx.Done()
			_, err := client.Acquire(t.Context(), t.Name(), &Options{Wait: 4 * time.Second})
			return err
		})
		ExpectError(t, err, ErrHeld)
	})

	t.Run("break ends the context before the next renewal", func(t *testing.T) {
		err := client.WithLock(t.Context(), t.Name(), &Options{TTL: time.Hour}, func(ctx context.Context, lock *Lock) error {
			Eventually(t, "the watch", func() bool { return Do(t, client, "LOCK.UNWATCH", "nobody") == int64(1) })
			Do(t, client, "LOCK.BREAK", t.Name(), "REASON", "maintenance")
			Eventually(t, "the loss", func() bool { return ctx.Err() != nil })
			ExpectError(t, context.Cause(ctx), ErrLost)
			return nil
		})
		ExpectError(t, err, ErrLost)
		Eventually(t, "the unwatch", func() bool { return Do(t, client, "LOCK.UNWATCH", "nobody") == int64(0) })
	})

	t.Run("panic releases the lock", func(t *testing.T) {
		defer func() {
			Expect(t, "panic", recover(), any("boom"))
			Expect(t, "lock", Do(t, client, "LOCK.GET", t.Name()), nil)
		}()
		client.WithLock(t.Context(), t.Name(), nil, func(context.Context, *Lock) error { panic("boom") })
	})

	t.Run("semaphore assigns slots up to its limit", func(t *testing.T) {
		options := &Options{Limit: 2, Slot: true}
		slots := []int{MustAcquire(t, client, t.Name(), options).Slot(), MustAcquire(t, client, t.Name(), options).Slot()}
		Expect(t, "slots", slots, []int{0, 1})
		_, err := client.TryAcquire(t.Context(), t.Name(), options)
		ExpectError(t, err, ErrHeld)
	})

	t.Run("conflicting options are rejected", func(t *testing.T) {
		_, err := client.Acquire(t.Context(), t.Name(), &Options{Shared: true, Limit: 2})
		ExpectCode(t, err, "ERR")
	})

	t.Run("wrong password is rejected", func(t *testing.T) {
		_, err := as(t, ":wrong").Acquire(t.Context(), t.Name(), nil)
		ExpectCode(t, err, "WRONGPASS")
	})

	t.Run("rejected login without a colon is explained", func(t *testing.T) {
		for login, isExplained := range map[string]bool{"secret": true, "secret:": false, ":wrong": false} {
			_, err := as(t, login).Acquire(t.Context(), "k", nil)
			ExpectCode(t, err, "WRONGPASS")
			Expect(t, "hint for "+login, strings.Contains(err.Error(), "redis://:PASSWORD@host"), isExplained)
			Expect(t, "quotes the user", strings.Contains(err.Error(), "secret"), false)
		}
		Do(t, client, "ACL", "SETUSER", "open", "on", "nopass", "~*", "+@lock")
		MustAcquire(t, as(t, "open"), t.Name(), nil)
	})

	t.Run("exhausted quota is named", func(t *testing.T) {
		Do(t, client, "ACL", "SETUSER", "one", "on", ">pw", "~*", "+@lock", "max-locks=1")
		limited := Connect(t, Config{URLs: []string{strings.Replace(url, "//", "//one:pw@", 1)}, RetryTimeout: time.Second / 2})
		MustAcquire(t, limited, t.Name(), nil)
		_, err := limited.TryAcquire(t.Context(), "second", nil)
		ExpectCode(t, err, "BUSY")
		Expect(t, "quota in "+err.Error(), strings.Contains(err.Error(), "limited to 1 locks"), true)
	})

	t.Run("concurrent nested locks finish", func(t *testing.T) {
		const count = 32
		var inside sync.WaitGroup
		inside.Add(count)
		results := make(chan error, count)
		for i := range count {
			go func() {
				results <- client.WithLock(t.Context(), fmt.Sprint("outer", i), nil, func(ctx context.Context, _ *Lock) error {
					inside.Done()
					inside.Wait()
					return client.WithLock(ctx, fmt.Sprint("inner", i), nil, func(context.Context, *Lock) error { return nil })
				})
			}()
		}
		for range count {
			ExpectError(t, <-results, nil)
		}
	})

	t.Run("user with only lock commands has a client name", func(t *testing.T) {
		Do(t, client, "ACL", "SETUSER", "app", "on", ">pw", "~*", "+lock.acquire", "+lock.renew", "+lock.release", "+lock.cancel")
		MustAcquire(t, as(t, "app:pw"), t.Name(), nil)
		host, _ := os.Hostname()
		want := "resplock.test@" + host
		Expect(t, "name", Field(Do(t, client, "LOCK.GET", t.Name()), "client_name"), any(want[:min(len(want), 64)]))
	})
}
