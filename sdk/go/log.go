package resplock

import (
	"errors"
	"log/slog"
	"sync"
	"time"
)

const logInterval = 10 * time.Second

// warning logs one kind of failure, at most once per logInterval.
//
// The handler runs on its own goroutine, so one that blocks or panics cannot hold up a renewal.
type warning struct {
	logger  *slog.Logger // nil turns it off
	message string

	mu         sync.Mutex
	loggedAt   time.Time
	isWriting  bool
	suppressed int // since the last record
}

func (w *warning) log(key, value string, failure error) {
	if w.logger == nil {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.isWriting || time.Since(w.loggedAt) < logInterval {
		w.suppressed++
		return
	}
	go w.write(key, value, failure, w.suppressed)
	w.isWriting, w.loggedAt, w.suppressed = true, time.Now(), 0
}

func (w *warning) write(key, value string, failure error, suppressed int) {
	defer func() {
		_ = recover() // there is nowhere left to report it
		w.mu.Lock()
		defer w.mu.Unlock()
		w.isWriting = false
	}()
	w.logger.Warn(w.message, key, value, "error", redact(failure), "suppressed", suppressed)
}

// redact omits the texts that may contain a password: a server can quote a command that it rejects, and a
// callback the secret that it could not parse.
func redact(failure error) string {
	for _, kind := range []error{errCredentials, errPanic} {
		if errors.Is(failure, kind) {
			return kind.Error()
		}
	}
	if reply, ok := errors.AsType[*ServerError](failure); ok && !isConnectionLimit(reply) {
		return reply.Code
	}
	return failure.Error()
}
