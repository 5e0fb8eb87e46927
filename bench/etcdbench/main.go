// etcdbench is the etcd counterpart of lockbench.c: a closed-loop load generator that uses etcd's official client.
//
// A cycle acquires a uniquely named lock with a transaction that creates the key if it does not exist, and
// releases it with a delete. Each client has its own lease, as with a concurrency.Session. A lease that all clients
// share would be unfair to etcd, which checks the user's permission for every key of a lease on each put.
//
// Each of the -c clients has its own connection to one of the endpoints, and keeps -P cycles in flight. The output
// is that of lockbench.c.
//
// With -grants, the program instead runs -c clients per endpoint until its standard input is closed, and prints
// a line for each grant: the endpoint's position, and the Unix time in nanoseconds at which the request was sent.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

const (
	leaseSeconds = 3600
	setupTimeout = 30 * time.Second
	retryDelay   = 2 * time.Millisecond
	dialers      = 16 // a login and a lease each wait for a commit, so clients connect concurrently
	// A request that a follower has forwarded to a failed leader gets no reply for several seconds. With -grants,
	// a client retries after one to two times this long, so that the outage is not overestimated.
	attemptTimeout = 50 * time.Millisecond
)

var (
	endpoints = flag.String("e", "", "comma-separated HOST:PORT endpoints (required)")
	conns     = flag.Int("c", 1, "connections")
	depth     = flag.Int("P", 1, "cycles in flight per connection")
	seconds   = flag.Float64("d", 4, "seconds to measure")
	warmup    = flag.Float64("w", 1, "warm-up seconds")
	prefix    = flag.String("k", "bench", "key prefix")
	caFile    = flag.String("t", "", "use TLS, and trust the CA in this file")
	user      = flag.String("u", "", "log in as this user")
	password  = flag.String("a", "", "the user's password")
	grants    = flag.Bool("grants", false, "print each grant, and retry after errors")
)

func check(err error) {
	if err != nil {
		log.Fatal("etcdbench: ", err)
	}
}

// A session is a connected client, and the lease of its locks.
type session struct {
	*clientv3.Client
	lease clientv3.LeaseID
}

func connect(endpoint string) session {
	config := clientv3.Config{Endpoints: []string{endpoint}, Username: *user, Password: *password, Logger: zap.NewNop()}
	if *caFile != "" {
		var err error
		config.TLS, err = transport.TLSInfo{TrustedCAFile: *caFile}.ClientConfig()
		check(err)
	}
	client, err := clientv3.New(config)
	check(err)
	ctx, cancel := context.WithTimeout(context.Background(), setupTimeout)
	defer cancel()
	lease, err := client.Grant(ctx, leaseSeconds)
	check(err)
	return session{client, lease.ID}
}

// connectAll spreads the -c clients over the endpoints.
func connectAll(endpoints []string) []session {
	clients := make([]session, *conns)
	var group sync.WaitGroup
	for first := range dialers {
		group.Go(func() {
			for i := first; i < len(clients); i += dialers {
				clients[i] = connect(endpoints[i%len(endpoints)])
			}
		})
	}
	group.Wait()
	return clients
}

func acquire(ctx context.Context, client session, key string) error {
	reply, err := client.Txn(ctx).
		If(clientv3.Compare(clientv3.CreateRevision(key), "=", 0)).
		Then(clientv3.OpPut(key, "owner", clientv3.WithLease(client.lease))).
		Commit()
	if err == nil && !reply.Succeeded {
		return errors.New(key + " is already held")
	}
	return err
}

// measure runs the closed loop and prints its result. Any error ends the program.
func measure(endpoints []string) {
	clients := connectAll(endpoints)
	fmt.Println()
	from := time.Now().Add(time.Duration(*warmup * float64(time.Second)))
	until := from.Add(time.Duration(*seconds * float64(time.Second)))
	ctx, cancel := context.WithDeadline(context.Background(), until.Add(setupTimeout))
	defer cancel()
	var (
		workers   sync.WaitGroup
		mutex     sync.Mutex
		allCycles int
		latencies []time.Duration
	)
	for worker := range *conns * *depth {
		workers.Add(1)
		go func() {
			defer workers.Done()
			client := clients[worker%*conns]
			for serial := 0; time.Now().Before(until); serial++ {
				key, sent := fmt.Sprintf("%s:%d:%d", *prefix, worker, serial), time.Now()
				check(acquire(ctx, client, key))
				latency := time.Since(sent)
				_, err := client.Delete(ctx, key)
				check(err)
				mutex.Lock()
				allCycles++
				if now := time.Now(); now.After(from) && now.Before(until) {
					latencies = append(latencies, latency)
				}
				mutex.Unlock()
			}
		}()
	}
	workers.Wait()
	if len(latencies) == 0 {
		check(errors.New("no cycle was completed"))
	}
	slices.Sort(latencies)
	check(json.NewEncoder(os.Stdout).Encode(map[string]any{
		"cycles_per_s":   float64(len(latencies)) / *seconds,
		"all_cycles":     allCycles,
		"acquire_p50_us": latencies[len(latencies)/2].Microseconds(),
		"acquire_p99_us": latencies[len(latencies)*99/100].Microseconds(),
		"refusals":       0,
		"errors":         0,
	}))
}

// printGrants acquires and releases locks on one endpoint forever.
func printGrants(position int, client session, keyPrefix string) {
	for serial := 0; ; serial++ {
		key, sent := fmt.Sprintf("%s:%d", keyPrefix, serial), time.Now()
		ctx, cancel := context.WithTimeout(context.Background(), attemptTimeout+rand.N(attemptTimeout))
		if acquire(ctx, client, key) == nil {
			fmt.Println(position, sent.UnixNano())
			client.Delete(ctx, key) // if this fails, the key remains, but it is never requested again
		} else {
			time.Sleep(retryDelay)
		}
		cancel()
	}
}

func main() {
	log.SetFlags(0)
	flag.Parse()
	if *endpoints == "" || *conns < 1 || *depth < 1 {
		flag.Usage()
		os.Exit(2)
	}
	all := strings.Split(*endpoints, ",")
	if !*grants {
		measure(all)
		return
	}
	for position, endpoint := range all {
		for i := range *conns {
			go printGrants(position, connect(endpoint), fmt.Sprintf("%s:%d:%d", *prefix, position, i))
		}
	}
	io.Copy(io.Discard, os.Stdin)
}
