// The conformance driver for sdk/go. See tests/clients/conformance/README.md for the protocol.
package main

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"log/slog"
	"net"
	"os"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"time"

	"resplock"
)

type request struct {
	Op, Name, Clients  string
	ID                 int
	Try, Shared, Slot  bool
	Unscoped, Leftover bool
	Limit, Priority    int
	Metadata           map[string]string
	Count, Tasks, Keys int

	TTL     time.Duration `json:"ttl_ms"`
	Wait    time.Duration `json:"wait_ms"`
	Delay   time.Duration `json:"delay_ms"`
	AtLeast time.Duration `json:"at_least_ms"`
	MaxHold time.Duration `json:"max_hold_ms"`
	Block   time.Duration `json:"block_ms"`
}

func (r request) options() *resplock.Options {
	const ms = time.Millisecond
	return &resplock.Options{
		TTL: r.TTL * ms, Wait: r.Wait * ms, LockDelay: r.Delay * ms, MinHold: r.AtLeast * ms,
		Shared: r.Shared, Limit: r.Limit, Slot: r.Slot, Priority: r.Priority, Metadata: r.Metadata,
	}
}

type event map[string]any

type job struct {
	ctx, finished  context.Context
	cancel, finish context.CancelFunc
	lock           chan *resplock.Lock // holds the lock once the work has started
}

var (
	client *resplock.Client
	jobs   sync.Map // ID -> *job
)

func main() {
	client = connect(os.Args[1])
	defer client.Close()
	emit("ready", 0, event{})
	for in := json.NewDecoder(os.Stdin); ; {
		var r request
		if err := in.Decode(&r); err == io.EOF {
			return
		} else if err != nil {
			log.Fatal(err)
		}
		handle(r)
	}
}

func connect(argument string) *resplock.Client {
	var given struct {
		URLs        []string
		CA          string `json:"ca_file"`
		Cert        string `json:"cert_file"`
		Key         string `json:"key_file"`
		Credentials string `json:"credentials_file"`
		Prefer      bool   `json:"prefer_leader"`
		Hosts       map[string][]net.IP
	}
	if err := json.Unmarshal([]byte(argument), &given); err != nil {
		log.Fatal(err)
	}
	config := resplock.Config{URLs: given.URLs, Logger: slog.Default()}
	if given.Credentials != "" {
		config.Credentials = func(context.Context) (string, string, error) {
			var login struct{ Username, Password string }
			err := json.Unmarshal(must(os.ReadFile(given.Credentials)), &login)
			return login.Username, login.Password, err
		}
	}
	if given.Hosts != nil {
		net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
			near, far := net.Pipe()
			go serveDNS(far, given.Hosts)
			return near, nil
		}}
	}
	if given.CA != "" || given.Cert != "" {
		config.TLS = &tls.Config{}
	}
	if given.CA != "" {
		config.TLS.RootCAs = x509.NewCertPool()
		config.TLS.RootCAs.AppendCertsFromPEM(must(os.ReadFile(given.CA)))
	}
	if given.Cert != "" {
		config.TLS.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			certificate, err := tls.LoadX509KeyPair(given.Cert, given.Key)
			return &certificate, err
		}
	}
	client := must(resplock.New(config))
	if given.Prefer {
		client.PreferLeader()
	}
	return client
}

// serveDNS replies to one query with A records, in the TCP format of RFC 1035, section 4.
func serveDNS(pipe net.Conn, hosts map[string][]net.IP) {
	defer pipe.Close()
	query := make([]byte, 1024)
	if _, err := pipe.Read(query); err != nil {
		return
	}
	const headerSize, typeA = 12, 1
	query = query[2:]
	var labels []string
	end := headerSize
	for ; query[end] != 0; end += 1 + int(query[end]) {
		labels = append(labels, string(query[end+1:][:query[end]]))
	}
	var found []net.IP
	if binary.BigEndian.Uint16(query[end+1:]) == typeA {
		found = hosts[strings.Join(labels, ".")]
	}
	reply := bytes.Clone(query[:end+5]) // the header and the question
	copy(reply[2:], []byte{0x85, 0x80, 0, 1, 0, byte(len(found)), 0, 0, 0, 0})
	for _, ip := range found {
		reply = append(append(reply, 0xc0, headerSize, 0, typeA, 0, 1, 0, 0, 0, 0, 0, 4), ip.To4()...)
	}
	pipe.Write(append(binary.BigEndian.AppendUint16(nil, uint16(len(reply))), reply...))
}

func handle(r request) {
	found, _ := jobs.Load(r.ID)
	j, isRunning := found.(*job)
	switch r.Op {
	case "lock":
		j := &job{lock: make(chan *resplock.Lock, 1)}
		j.ctx, j.cancel = context.WithCancel(context.Background())
		j.finished, j.finish = context.WithCancel(context.Background())
		jobs.Store(r.ID, j)
		go func() {
			err := j.run(r)
			jobs.Delete(r.ID)
			emit("done", r.ID, describe(err))
		}()
	case "finish":
		if isRunning {
			j.finish()
		}
	case "cancel":
		if isRunning {
			j.cancel()
		}
	case "check":
		lock := <-j.lock
		j.lock <- lock
		time.Sleep(r.Block * time.Millisecond)
		emit("checked", r.ID, event{"lost": errors.Is(lock.Err(), resplock.ErrLost)})
	case "cycles":
		go func() { emit("done", r.ID, describe(cycles(r))) }()
	case "stats":
		var memory runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&memory)
		emit("stats", r.ID, event{"tasks": runtime.NumGoroutine(), "heap_bytes": memory.HeapAlloc})
	case "close":
		go func() { emit("done", r.ID, describe(client.Close())) }()
	default:
		log.Fatalf("unknown op %q", r.Op)
	}
}

func (j *job) run(r request) error {
	client := client
	if r.Clients != "" { // for the holders drill
		client = connect(os.Args[1])
		defer client.Close()
	}
	if r.MaxHold != 0 {
		client = client.MaxHold(r.MaxHold * time.Millisecond)
	}
	leftover := context.Background()
	defer func() {
		if leftover.Err() != nil {
			emit("stopping", r.ID, event{})
		}
	}()
	work := func(ctx context.Context, lock *resplock.Lock) error {
		if r.Leftover {
			leftover = ctx
		}
		j.lock <- lock
		started := event{"token": strconv.FormatInt(lock.Token(), 10)}
		if r.Slot {
			started["slot"] = lock.Slot()
		}
		emit("started", r.ID, started)
		select {
		case <-ctx.Done():
			emit("stopping", r.ID, event{})
			<-j.finished.Done()
		case <-j.finished.Done():
		}
		return nil
	}
	if r.Unscoped {
		lock, err := client.Acquire(j.ctx, r.Name, r.options())
		if err == nil {
			emit("started", r.ID, event{"token": strconv.FormatInt(lock.Token(), 10)})
		}
		return err
	}
	if !r.Try {
		return client.WithLock(j.ctx, r.Name, r.options(), work)
	}
	lock, err := client.TryAcquire(j.ctx, r.Name, r.options())
	if err != nil {
		return err
	}
	defer context.AfterFunc(lock.Context(), j.cancel)()
	return errors.Join(work(j.ctx, lock), lock.Release())
}

func cycles(r request) (first error) {
	results := make(chan error)
	for task := range r.Tasks {
		go func() {
			var err error
			for n := task; n < r.Count && err == nil; n += r.Tasks {
				used := client
				if r.Clients != "" {
					used = connect(os.Args[1])
				}
				err = used.WithLock(context.Background(), fmt.Sprintf("%s/%d", r.Name, n%r.Keys), r.options(),
					func(context.Context, *resplock.Lock) error { return nil })
				if r.Clients == "closed" {
					used.Close()
				}
			}
			results <- err
		}()
	}
	for range r.Tasks {
		if err := <-results; first == nil {
			first = err
		}
	}
	return first
}

func describe(err error) event {
	if err == nil {
		return event{}
	}
	var held *resplock.HeldError
	var rejection *resplock.ServerError
	e := event{"error": "other", "message": err.Error()}
	switch {
	case errors.Is(err, resplock.ErrLost):
		e["error"], e["cause"] = "lost", err.Error()
	case errors.Is(err, resplock.ErrUnavailable):
		e["error"], e["cause"] = "unavailable", err.Error()
	case errors.As(err, &held):
		e["error"], e["holder"] = "held", held.Holder
	case errors.As(err, &rejection):
		e["error"], e["code"] = "rejected", rejection.Code
	case errors.Is(err, resplock.ErrClosed):
		e["error"] = "closed"
	case errors.Is(err, context.Canceled):
		e["error"] = "canceled"
	}
	return e
}

func emit(name string, id int, e event) {
	e["event"] = name
	if name != "ready" {
		e["id"] = id
	}
	must(os.Stdout.Write(append(must(json.Marshal(e)), '\n'))) // os.File serializes writes
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
