// Runs separate TLS clients that prefer the leader. Each holds one lock with the default TTL, and cycles another.
//
//	busy_clients COUNT CA_FILE CERTIFICATE_FILE KEY_FILE URL...
//
// It prints "holding" once all locks are held. After a line on stdin, it runs for longer than the TTL, so that
// each lock has needed a renewal, and prints a report as JSON. It exits when stdin ends.
package main

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"math/rand/v2"
	"os"
	"strconv"
	"sync"
	"time"

	"resplock"
)

const (
	meanPause  = 200 * time.Millisecond
	beyondTTL  = 35 * time.Second
	cycleLimit = 30 * time.Second
)

// report covers the cycles that end after the line on stdin, but all errors.
type report struct {
	mu             sync.Mutex
	Lost           []string `json:"lost"`
	Errors         []string `json:"errors"`
	Cycles         []int    `json:"cycles"` // by client
	LongestCycleMs int64    `json:"longest_cycle_ms"`
}

func (r *report) restart() {
	r.mu.Lock()
	defer r.mu.Unlock()
	clear(r.Cycles)
	r.LongestCycleMs = 0
}

func (r *report) addCycle(index int, took time.Duration, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.LongestCycleMs = max(r.LongestCycleMs, took.Milliseconds())
	if err == nil {
		r.Cycles[index]++
	} else {
		r.Errors = append(r.Errors, err.Error())
	}
}

func (r *report) addRelease(err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if err != nil {
		r.Lost = append(r.Lost, err.Error())
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func cycle(client *resplock.Client, name string) error {
	ctx, cancel := context.WithTimeout(context.Background(), cycleLimit)
	defer cancel()
	return client.WithLock(ctx, name, nil, func(context.Context, *resplock.Lock) error { return nil })
}

func main() {
	count := must(strconv.Atoi(os.Args[1]))
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(must(os.ReadFile(os.Args[2])))
	certificates := []tls.Certificate{must(tls.LoadX509KeyPair(os.Args[3], os.Args[4]))}

	result := report{Lost: []string{}, Errors: []string{}, Cycles: make([]int, count)}
	running, stop := context.WithCancel(context.Background())
	var clients sync.WaitGroup
	for index := range count {
		name := fmt.Sprint("busy-", index)
		config := &tls.Config{RootCAs: roots, Certificates: certificates}
		client := must(resplock.New(resplock.Config{URLs: os.Args[5:], Name: name, TLS: config}))
		client.PreferLeader()
		held := must(client.Acquire(context.Background(), "held/"+name, nil))
		clients.Go(func() {
			for running.Err() == nil {
				start := time.Now()
				err := cycle(client, "cycled/"+name)
				result.addCycle(index, time.Since(start), err)
				time.Sleep(rand.N(2 * meanPause))
			}
			result.addRelease(held.Release()) // fails if the client or the server considers the lock lost
		})
	}
	fmt.Println("holding")

	input := bufio.NewReader(os.Stdin)
	must(input.ReadString('\n'))
	result.restart()
	time.Sleep(beyondTTL)
	stop()
	clients.Wait()
	fmt.Println(string(must(json.Marshal(&result))))
	must(io.Copy(io.Discard, input))
}
