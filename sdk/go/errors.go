package resplock

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
)

// Test for these errors with [errors.Is].
var (
	// ErrHeld means that the lock was not granted. The error is a [*HeldError].
	ErrHeld = errors.New("lock is held")
	// ErrUnavailable means that no node gave a usable reply in time. The error also wraps the last failure.
	ErrUnavailable = errors.New("cluster is unavailable")
	// ErrLost means that the lock ended before its release. The error also wraps the reason.
	ErrLost = errors.New("lock was lost")
	// ErrReleased is the result of [Lock.Err] after [Lock.Release].
	ErrReleased = errors.New("lock was released")
	// ErrClosed means that [Client.Close] was called.
	ErrClosed = errors.New("client is closed")
)

// HeldError describes a lock that was not granted. It matches [ErrHeld].
type HeldError struct {
	// Holder is the owner that holds the lock or, if there is none, the first waiter. It is empty during a
	// lock-delay or a minimum hold time.
	Holder string
	// Token is the holder's fencing token, or 0 if there is no holder.
	Token int64
	// Waiters is the length of the lock's queue.
	Waiters int
	// RetryAfter is how long the server advises waiting before another attempt.
	RetryAfter time.Duration

	advised backoff
}

func (e *HeldError) Error() string {
	switch {
	case e.Holder == "":
		return "lock is in its lock-delay or minimum hold time"
	case e.Token == 0:
		return fmt.Sprintf("lock is reserved for the waiter %q", e.Holder)
	}
	return fmt.Sprintf("lock is held by %q", e.Holder)
}

// Unwrap returns [ErrHeld].
func (e *HeldError) Unwrap() error { return ErrHeld }

// ServerError is an error reply.
type ServerError struct {
	// Code is the first word of the reply, such as WRONGPASS, NOPERM or OOM.
	Code string
	// Message is the rest. It may change between releases.
	Message string
}

func (e *ServerError) Error() string { return e.Code + " " + e.Message }

func hasCode(err error, codes ...string) bool {
	reply, ok := err.(*ServerError)
	return ok && slices.Contains(codes, reply.Code)
}

// isGone reports whether a renewal or release referred to a lock that this owner no longer holds.
func isGone(err error) bool { return hasCode(err, "NOTHELD", "NOTOWNER", "STALE", "WRONGTYPE") }

// isConnectionLimit reports whether a handshake failed because the user or the node has too many connections.
func isConnectionLimit(err error) bool {
	reply, ok := err.(*ServerError)
	return ok && (reply.Code == "BUSY" || strings.HasPrefix(reply.Message, "max number of clients"))
}

// isFinal reports whether err is a success, or a rejection that a retry on another node would not change.
func isFinal(err error) bool {
	if _, isReply := err.(*ServerError); !isReply {
		return err == nil
	}
	return !isConnectionLimit(err) && !hasCode(err, "BUSY", "CLUSTERDOWN", "INDOUBT", "LOADING", "MOVED", "NOQUORUM", "TRYAGAIN")
}
