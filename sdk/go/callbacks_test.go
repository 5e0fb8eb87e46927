package resplock

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"time"
)

// lineWriter is a log destination that calls itself for each record.
type lineWriter func(string)

func (w lineWriter) Write(line []byte) (int, error) { w(string(line)); return len(line), nil }

func loggerOf(w lineWriter) *slog.Logger { return slog.New(slog.NewTextHandler(w, nil)) }

func TestFailingCallbacksDoNotEndRenewal(t *testing.T) {
	for name, fail := range map[string]func(context.Context) error{
		"error": func(context.Context) error { return errors.New("boom") },
		"panic": func(context.Context) error { panic("boom") },
		"hang":  func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			node := startFake(t, script{"LOCK.RENEW": {hangUp, ""}})
			var logins, records atomic.Int32
			client := Connect(t, Config{
				URLs:   []string{strings.Replace(node.url, "//", "//other:unused@", 1)},
				Logger: loggerOf(func(string) { records.Add(1); fail(t.Context()) }),
				Credentials: func(ctx context.Context) (string, string, error) {
					if n := logins.Add(1); n != 2 {
						return "", fmt.Sprint("password", min(n, 3)), nil
					}
					return "", "", fail(ctx)
				},
			})
			lock := MustAcquire(t, client, "k", longTTL)
			lock.renewByDeadline()
			ExpectError(t, lock.Err(), nil)
			Expect(t, "second login", node.received("HELLO")[1][2:5], []string{"AUTH", "default", "password3"})
			Eventually(t, "a log record", func() bool { return records.Load() > 0 })
		})
	}
}

func TestCredentialsErrorReachesCaller(t *testing.T) {
	failure := errors.New("the vault is sealed")
	_, err := Connect(t, Config{
		URLs: []string{startFake(t, nil).url}, RetryTimeout: 1,
		Credentials: func(context.Context) (string, string, error) { return "", "", failure },
	}).Acquire(t.Context(), "k", nil)
	ExpectError(t, err, ErrUnavailable)
	Expect(t, "wraps the cause", errors.Is(err, failure), true)
}

func TestWatchResumesAfterRejectedLogin(t *testing.T) {
	t.Parallel()
	node := startFake(t, script{"HELLO": {"", "-WRONGPASS x\r\n", ""}, "LOCK.WATCH": {hangUp, ""}})
	MustAcquire(t, clientOf(t, node), "k", longTTL)
	node.await(t, "LOCK.WATCH", 2)
}

func TestWarningsAreRateLimitedAndRedacted(t *testing.T) {
	lines := make(chan string, 100)
	w := &warning{logger: loggerOf(func(line string) { lines <- line })}
	awaitWrite := func() {
		Eventually(t, "the write", func() bool { w.mu.Lock(); defer w.mu.Unlock(); return !w.isWriting })
	}
	for i, failure := range []error{
		&ServerError{"ERR", "unknown command HELLO 3 AUTH app secret"},
		fmt.Errorf("%w: cannot parse secret", errCredentials),
		fmt.Errorf("%w: secret", errPanic),
	} {
		for range 5 {
			w.log("lock", "k", failure)
			awaitWrite()
		}
		Expect(t, "records", len(lines), 1)
		if line := <-lines; strings.Contains(line, "secret") || !strings.Contains(line, fmt.Sprint("suppressed=", 4*min(i, 1))) {
			t.Fatal(line)
		}
		w.loggedAt = time.Now().Add(-logInterval)
	}
}
