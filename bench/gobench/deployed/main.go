// deployed is the counterpart of lockbench.c for real client libraries, and has its output. Each of the -c goroutines
// acquires and releases uniquely named locks, and all share one client: the Go SDK with PreferLeader, or redsync.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/go-redsync/redsync/v4"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/redis/go-redis/v9"
	"resplock"
)

const (
	ttl         = 30 * time.Second
	moveTimeout = 30 * time.Second // enough for three searches for the leader
	clientName  = "go-sdk"
)

var (
	library    = flag.String("m", "resplock", "resplock or redsync")
	endpoints  = flag.String("e", "", "the SDK's HOST:PORT addresses, separated by commas")
	leader     = flag.String("l", "", "the leader's HOST:PORT, for redsync, and to check where the SDK connects")
	goroutines = flag.Int("c", 1, "goroutines")
	seconds    = flag.Float64("d", 4, "seconds to measure")
	warmup     = flag.Float64("w", 1, "warm-up seconds")
	prefix     = flag.String("k", "bench", "key prefix")
	caFile     = flag.String("t", "", "the CA certificate")
	user       = flag.String("u", "", "log in as this user")
	password   = flag.String("a", "", "the password of that user, and of the default user")
)

// cycle acquires and releases a lock, and returns the time at which it had the lock.
type cycle func(key string) (acquired time.Time)

func main() {
	flag.Parse()
	config := &tls.Config{RootCAs: x509.NewCertPool()}
	config.RootCAs.AppendCertsFromPEM(must(os.ReadFile(*caFile)))
	if *library == "redsync" {
		measure(redsyncCycle(config))
		return
	}
	run := sdkCycle(config)
	admin := redis.NewClient(&redis.Options{Addr: *leader, Password: *password, TLSConfig: config})
	for deadline := time.Now().Add(moveTimeout); ; time.Sleep(10 * time.Millisecond) {
		if run(*prefix + ":move"); isOnLeader(admin) {
			break
		}
		if time.Now().After(deadline) {
			log.Fatal("the SDK did not move to the leader")
		}
	}
	measure(run)
	if !isOnLeader(admin) {
		log.Fatal("the SDK left the leader")
	}
}

func sdkCycle(config *tls.Config) cycle {
	var urls []string
	for address := range strings.SplitSeq(*endpoints, ",") {
		urls = append(urls, fmt.Sprintf("rediss://%s:%s@%s", *user, *password, address))
	}
	client := must(resplock.New(resplock.Config{URLs: urls, TLS: config, Name: clientName}))
	client.PreferLeader()
	return func(key string) (acquired time.Time) {
		check(client.WithLock(context.Background(), key, &resplock.Options{TTL: ttl},
			func(context.Context, *resplock.Lock) error { acquired = time.Now(); return nil }))
		return acquired
	}
}

func redsyncCycle(config *tls.Config) cycle {
	// No goroutine waits for a connection, and no retry hides an error.
	client := redis.NewClient(&redis.Options{
		Addr: *leader, Username: *user, Password: *password, TLSConfig: config, PoolSize: *goroutines, MaxRetries: -1,
	})
	// Fill the pool, so that the measurement has no handshakes.
	var connections []*redis.Conn
	for range *goroutines {
		connection := client.Conn()
		check(connection.Ping(context.Background()).Err())
		connections = append(connections, connection)
	}
	for _, connection := range connections {
		check(connection.Close())
	}
	locks := redsync.New(goredis.NewPool(client))
	return func(key string) time.Time {
		mutex := locks.NewMutex(key, redsync.WithExpiry(ttl), redsync.WithTries(1))
		check(mutex.Lock())
		acquired := time.Now()
		must(mutex.Unlock())
		return acquired
	}
}

// isOnLeader reports whether the SDK has a connection to the leader that has run lock commands, unlike a probe.
// The user would not identify it, because the connections of the previous load may still be closing.
func isOnLeader(admin *redis.Client) bool {
	for line := range strings.Lines(must(admin.ClientList(context.Background()).Result())) {
		if slices.Contains(strings.Fields(line), "name="+clientName) && strings.Contains(line, " cmd=lock.") {
			return true
		}
	}
	return false
}

// measure runs the closed loop and prints its result.
func measure(run cycle) {
	fmt.Println()
	from := time.Now().Add(time.Duration(*warmup * float64(time.Second)))
	until := from.Add(time.Duration(*seconds * float64(time.Second)))
	var (
		group     sync.WaitGroup
		mutex     sync.Mutex
		allCycles int
		latencies []time.Duration
	)
	for worker := range *goroutines {
		group.Go(func() {
			for serial := 0; time.Now().Before(until); serial++ {
				key, sent := fmt.Sprintf("%s:%d:%d", *prefix, worker, serial), time.Now()
				latency := run(key).Sub(sent)
				mutex.Lock()
				allCycles++
				if now := time.Now(); now.After(from) && now.Before(until) {
					latencies = append(latencies, latency)
				}
				mutex.Unlock()
			}
		})
	}
	group.Wait()
	if len(latencies) == 0 {
		log.Fatal("no cycle completed")
	}
	slices.Sort(latencies)
	check(json.NewEncoder(os.Stdout).Encode(map[string]any{
		"cycles_per_s": int(float64(len(latencies)) / *seconds), "all_cycles": allCycles, "errors": 0, "refusals": 0,
		"acquire_p50_us": latencies[len(latencies)/2].Microseconds(),
		"acquire_p99_us": latencies[len(latencies)*99/100].Microseconds(),
	}))
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}
