package resplock

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"time"
)

const (
	maxDirectWrite = 2048 // the size of a command that surely fits into an empty socket buffer
	// The acquires and cancellations in flight on one connection, and so the most that precede a renewal.
	maxPipelined = 256
)

var errNoReply = errors.New("no reply")

// conn is a pipelined RESP3 connection. It connects in the background, and never reconnects, resends or
// times out.
type conn struct {
	node        int // an index into Client.nodes
	address     string
	isForWaits  bool
	resolved    atomic.Pointer[string]
	isLookingUp atomic.Bool
	isDraining  atomic.Bool     // new commands have moved to the leader
	ctx         context.Context // done when the connection has failed, with the failure as its cause
	close       context.CancelCauseFunc
	ready       chan struct{} // closed after the handshake
	wake        chan struct{} // signals the writer
	window      chan struct{} // a semaphore of maxPipelined

	// These are set before ready is closed.
	socket net.Conn
	in     *bufio.Reader

	mu        sync.Mutex
	unsent    []byte
	pending   []pendingCommand // in the order of sending
	postponed postponedCommands
	heardAt   time.Time     // the last sign of life, or else the start of the dial
	roundTrip time.Duration // the shortest so far
}

// pendingCommand is a command without a reply.
type pendingCommand struct {
	sentAt     time.Time
	isOptional bool
	done       func(reply any, err error)
}

// dialOptions has the callbacks of a connection, which run on its reader and must not block.
type dialOptions struct {
	delay      time.Duration // before the dial
	isForWaits bool
	held       *heldTTLs // required for optional commands
	onPush     func(*conn, push)
	onReply    func(*conn) // also called after the handshake
}

func dial(index int, to node, options dialOptions) *conn {
	cn := &conn{
		node: index, address: to.address, isForWaits: options.isForWaits,
		heardAt: time.Now().Add(options.delay), postponed: postponedCommands{},
		ready: make(chan struct{}), wake: make(chan struct{}, 1), window: make(chan struct{}, maxPipelined),
	}
	cn.ctx, cn.close = context.WithCancelCause(context.Background())
	go func() {
		cn.close(cn.run(to, options))
		cn.mu.Lock()
		unanswered, postponed := cn.pending, cn.postponed
		cn.pending, cn.postponed = nil, nil
		cn.mu.Unlock()
		for _, each := range unanswered {
			each.done(nil, context.Cause(cn.ctx))
		}
		for _, callbacks := range postponed {
			for _, done := range callbacks {
				done(nil, context.Cause(cn.ctx))
			}
		}
	}()
	return cn
}

// run connects, and then reads until the connection fails.
func (cn *conn) run(to node, options dialOptions) error {
	if !sleep(cn.ctx, options.delay) {
		return nil
	}
	if err := cn.open(to); err != nil {
		return err
	}
	cn.mu.Lock()
	close(cn.ready)
	cn.sendPostponed() // ahead of the first write
	cn.mu.Unlock()
	go cn.write()
	return fmt.Errorf("%s: %w", to.address, cn.read(options))
}

// peer returns the node's IP address and port or, before the lookup, the address in its URL.
func (cn *conn) peer() string { return *cmp.Or(cn.resolved.Load(), &cn.address) }

// recordReply needs cn.mu.
func (cn *conn) recordReply(sentAt time.Time) {
	cn.heardAt = time.Now()
	if took := cn.heardAt.Sub(sentAt); cn.roundTrip == 0 || took < cn.roundTrip {
		cn.roundTrip = took
	}
}

func (cn *conn) read(options dialOptions) error {
	for onReply := options.onReply; ; {
		if onReply != nil {
			onReply(cn)
		}
		reply, err := cn.readReply(options.onPush)
		if err != nil {
			return err
		}
		cn.mu.Lock()
		if len(cn.pending) == 0 {
			cn.mu.Unlock()
			return fmt.Errorf("reply without a command: %v", reply)
		}
		command := cn.pending[0]
		cn.pending = cn.pending[1:]
		cn.recordReply(command.sentAt)
		err, _ = reply.(error)
		cn.sendPostponedAfter(command, err, options.held)
		cn.mu.Unlock()
		command.done(reply, err)
	}
}

// readReply returns the next value that is not a push message.
func (cn *conn) readReply(onPush func(*conn, push)) (any, error) {
	for {
		value, err := readValue(cn.in, 0)
		message, isPush := value.(push)
		if err != nil || !isPush {
			return value, err
		}
		if cn.isForWaits { // elsewhere, a push does not show that commands make progress
			cn.mu.Lock()
			cn.heardAt = time.Now()
			cn.mu.Unlock()
		}
		onPush(cn, message)
	}
}

// write sends everything that has accumulated in one system call, so that no caller blocks on the socket.
func (cn *conn) write() {
	var batch []byte
	for cn.ctx.Err() == nil {
		select {
		case <-cn.ctx.Done():
		case <-cn.wake:
			cn.mu.Lock()
			batch, cn.unsent = cn.unsent, batch[:0]
			cn.mu.Unlock()
			cn.flush(batch)
		}
	}
}

func (cn *conn) flush(commands []byte) {
	if _, err := cn.socket.Write(commands); err != nil {
		cn.close(err)
	}
}

// send sends a command on a ready connection. done gets its reply or the connection's failure, exactly once,
// and must not block. If the connection has already failed, send only returns false.
func (cn *conn) send(done func(reply any, err error), args ...string) bool {
	cn.mu.Lock()
	defer cn.mu.Unlock()
	if cn.ctx.Err() != nil {
		return false
	}
	cn.enqueue(pendingCommand{sentAt: time.Now(), done: done}, args)
	return true
}

// enqueue needs cn.mu.
func (cn *conn) enqueue(command pendingCommand, args []string) {
	cn.unsent, cn.pending = appendCommand(cn.unsent, args), append(cn.pending, command)
	if len(cn.pending) == 1 && len(cn.unsent) <= maxDirectWrite {
		// The server has read every earlier command, so this write cannot block. It saves a goroutine switch.
		cn.flush(cn.unsent)
		cn.unsent = cn.unsent[:0]
		return
	}
	select {
	case cn.wake <- struct{}{}:
	default:
	}
}

// closeIfDrained closes a ready connection unless a command awaits its reply. No send can come in between.
func (cn *conn) closeIfDrained() {
	cn.mu.Lock()
	defer cn.mu.Unlock()
	if len(cn.pending) == 0 {
		cn.close(errSuperseded)
	}
}

func ignoreReply(any, error) {}

func (cn *conn) isReady() bool {
	select {
	case <-cn.ready:
		return cn.ctx.Err() == nil
	default:
		return false
	}
}

// connStatus is a snapshot of a connection's progress.
type connStatus struct {
	silence   time.Duration // since the last sign of life
	overdue   time.Duration // the part of the silence during which the node has owed a reply
	roundTrip time.Duration
	isDrained bool // the handshake and all commands have their replies
}

func (cn *conn) status() connStatus {
	cn.mu.Lock()
	defer cn.mu.Unlock()
	s := connStatus{silence: time.Since(cn.heardAt), roundTrip: cn.roundTrip}
	if len(cn.pending) > 0 {
		s.overdue = min(s.silence, time.Since(cn.pending[0].sentAt))
	} else if s.isDrained = cn.isReady(); !s.isDrained {
		s.overdue = s.silence
	}
	return s
}

func (cn *conn) noReply() error { return fmt.Errorf("%w from %s", errNoReply, cn.address) }
