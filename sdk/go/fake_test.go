package resplock

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"net"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

// Replies of a fake node. An empty reply selects the default for the command.
const (
	silence = "silence" // never reply on this connection again
	delayed = "delayed" // no reply yet: the script prepends it to a later one
	hangUp  = "hang up" // close the connection
	slow    = "slow "   // a prefix: send the rest after slowDelay

	slowDelay = 700 * time.Millisecond

	granted = "%2\r\n+status\r\n+granted\r\n+version\r\n:9007199254740991\r\n"
	held    = "%9\r\n+status\r\n+held\r\n+owner\r\n+other\r\n+version\r\n:3\r\n+waiters\r\n:2\r\n" +
		"+retry_after_ms\r\n:60\r\n+backoff_initial_ms\r\n:120\r\n+backoff_max_ms\r\n:1000\r\n" +
		"+backoff_multiplier\r\n,2\r\n+backoff_jitter\r\n,0\r\n"
)

// script maps a command to its replies, in order. The last one repeats.
type script map[string][]string

// fakeNode replies from a script, for the faults that a real server does not produce on demand.
type fakeNode struct {
	url      string
	mu       sync.Mutex
	commands [][]string
	open     int // connections
}

func startFake(t *testing.T, replies script) *fakeNode {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { listener.Close() })
	f := &fakeNode{url: "redis://" + listener.Addr().String()}
	go func() {
		for socket, err := listener.Accept(); err == nil; socket, err = listener.Accept() {
			go f.serve(socket, replies)
		}
	}()
	return f
}

func (f *fakeNode) serve(socket net.Conn, replies script) {
	f.addOpen(1)
	defer f.addOpen(-1)
	defer socket.Close()
	for in, isSilent := bufio.NewReader(socket), false; ; {
		value, err := readValue(in, 0)
		if err != nil {
			return
		}
		var command []string
		for _, word := range value.([]any) {
			command = append(command, word.(string))
		}
		f.mu.Lock()
		f.commands = append(f.commands, command)
		f.mu.Unlock()
		reply := ""
		if all := replies[command[0]]; all != nil {
			reply = all[min(len(f.received(command[0])), len(all))-1]
		}
		if rest, isSlow := strings.CutPrefix(reply, slow); isSlow {
			time.Sleep(slowDelay)
			reply = rest
		}
		switch {
		case isSilent || reply == silence:
			isSilent = true
		case reply == hangUp:
			return
		case slices.Contains(command, "WAIT") && !strings.HasPrefix(reply, "-BUSY"):
			fmt.Fprint(socket, "+WAITING\r\n")
			if reply != delayed {
				fmt.Fprintf(socket, ">4\r\n+wait\r\n+%s\r\n+%s\r\n%s", command[2], command[4], cmp.Or(reply, granted))
			}
		case reply == "" && command[0] == "LOCK.ACQUIRE":
			fmt.Fprint(socket, granted)
		case reply == "" && command[0] == "LOCK.RENEW":
			fmt.Fprintf(socket, "%%2\r\n+version\r\n:%s\r\n+ttl_ms\r\n:%s\r\n", command[4], command[6])
		case reply == "":
			fmt.Fprint(socket, ":1\r\n")
		case reply != delayed:
			fmt.Fprint(socket, reply)
		}
	}
}

func (f *fakeNode) addOpen(delta int) int {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.open += delta
	return f.open
}

// received returns the commands whose name has this prefix.
func (f *fakeNode) received(prefix string) [][]string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(f.commands), func(each []string) bool {
		return !strings.HasPrefix(each[0], prefix)
	})
}

func (f *fakeNode) await(t *testing.T, name string, count int) [][]string {
	t.Helper()
	Eventually(t, fmt.Sprint(count, " of ", name), func() bool { return len(f.received(name)) >= count })
	return f.received(name)
}

func clientOf(t *testing.T, nodes ...*fakeNode) *Client {
	var urls []string
	for _, each := range nodes {
		urls = append(urls, each.url)
	}
	return Connect(t, Config{URLs: urls})
}

// The exported helpers are shared with the tests in package resplock_test.

func Connect(t *testing.T, config Config) *Client {
	client, err := New(config)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { client.Close() })
	return client
}

func MustAcquire(t *testing.T, client *Client, name string, options *Options) *Lock {
	t.Helper()
	lock, err := client.Acquire(t.Context(), name, options)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { lock.Release() })
	return lock
}

func Eventually(t *testing.T, what string, condition func() bool) {
	t.Helper()
	for start := time.Now(); !condition(); time.Sleep(5 * time.Millisecond) {
		if time.Since(start) > 20*time.Second {
			t.Fatal("timed out waiting for ", what)
		}
	}
}

// ExpectError checks that err matches target, and none of the package's other errors.
func ExpectError(t *testing.T, err, target error) {
	t.Helper()
	for _, each := range []error{target, ErrHeld, ErrUnavailable, ErrLost, ErrReleased, ErrClosed} {
		if got := errors.Is(err, each); got != (each == target) {
			t.Fatalf("errors.Is(%v, %v) = %v", err, each, got)
		}
	}
}

func ExpectCode(t *testing.T, err error, code string) {
	t.Helper()
	if reply, ok := errors.AsType[*ServerError](err); !ok || reply.Code != code {
		t.Fatalf("got %v, want a ServerError with the code %s", err, code)
	}
}

func Expect[T any](t *testing.T, what string, got, want T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("%s: got %v, want %v", what, got, want)
	}
}

// Do sends any command through the client.
func Do(t *testing.T, client *Client, args ...string) any {
	t.Helper()
	reply, err := client.send(t.Context(), client.newCall(), args...)
	if err != nil {
		t.Fatal(err)
	}
	return reply
}

func Field(reply any, name string) any { return field[any](reply, name) }

func SetRefreshInterval(client *Client, interval time.Duration) { client.refreshInterval = interval }
