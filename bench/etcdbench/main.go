// etcdbench is the etcd counterpart of lockbench.c: a closed-loop load generator that uses etcd's official client.
//
// A cycle acquires a uniquely named lock with a transaction that creates the key if it does not exist, and
// releases it with a delete. All keys share one lease, which is the cheapest way to get locks that expire.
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

func connect(endpoint string) *clientv3.Client {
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
	_, err = client.Get(ctx, *prefix, clientv3.WithSerializable()) // the client connects lazily
	check(err)
	return client
}

func acquire(ctx context.Context, client *clientv3.Client, key string, lease clientv3.LeaseID) error {
	reply, err := client.Txn(ctx).
		If(clientv3.Compare(clientv3.CreateRevision(key), "=", 0)).
		Then(clientv3.OpPut(key, "owner", clientv3.WithLease(lease))).
		Commit()
	if err == nil && !reply.Succeeded {
		return errors.New(key + " is already held")
	}
	return err
}

// measure runs the closed loop and prints its result. Any error ends the program.
func measure(endpoints []string, lease clientv3.LeaseID) {
	clients := make([]*clientv3.Client, *conns)
	for i := range clients {
		clients[i] = connect(endpoints[i%len(endpoints)])
	}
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
				check(acquire(ctx, client, key, lease))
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
func printGrants(position int, client *clientv3.Client, keyPrefix string, lease clientv3.LeaseID) {
	for serial := 0; ; serial++ {
		key, sent := fmt.Sprintf("%s:%d", keyPrefix, serial), time.Now()
		ctx, cancel := context.WithTimeout(context.Background(), attemptTimeout+rand.N(attemptTimeout))
		if acquire(ctx, client, key, lease) == nil {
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
	ctx, cancel := context.WithTimeout(context.Background(), setupTimeout)
	defer cancel()
	lease, err := connect(all[0]).Grant(ctx, leaseSeconds)
	check(err)
	if !*grants {
		measure(all, lease.ID)
		return
	}
	for position, endpoint := range all {
		for i := range *conns {
			go printGrants(position, connect(endpoint), fmt.Sprintf("%s:%d:%d", *prefix, position, i), lease.ID)
		}
	}
	io.Copy(io.Discard, os.Stdin)
}
