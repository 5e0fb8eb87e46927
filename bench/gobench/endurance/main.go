// endurance generates the mixed load of bench/endurance, with the Go SDK, redsync and go-redis.
//
// It prints an empty line once the long-lived locks are held, and then one line of JSON per interval of cycles.
package main

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"log"
	mathrand "math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/go-redsync/redsync/v4"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/redis/go-redis/v9"
	"resplock"
)

const (
	applications      = 16
	workersPerClient  = 32
	cyclesPerClient   = 10_000 // an application then replaces its clients and connections
	contendedKeys     = 64
	meanHoldTime      = 20 * time.Millisecond
	abandonedTTLMs    = 500
	reportedErrorsMax = 10
)

var (
	urls     = flag.String("urls", "", "the nodes' rediss:// URLs, separated by commas")
	caFile   = flag.String("ca", "", "the CA certificate")
	prefix   = flag.String("prefix", "bench", "the prefix of all keys")
	held     = flag.Int("held", 20_000, "locks that are held and renewed throughout")
	interval = flag.Int("interval", 100_000, "cycles per line of output")
	lines    = flag.Int("lines", 100, "lines of output")

	keyNumber, errorCount, lostCount atomic.Int64
	holders                          [contendedKeys]atomic.Int32
	// latencies gets one value per cycle: the acquire's latency, or 0 if it may have waited in a queue.
	latencies = make(chan time.Duration, 4096)
)

// application is one short-lived user of the cluster.
type application struct {
	client  *resplock.Client
	redis   *redis.Client
	redsync *redsync.Redsync
}

func main() {
	flag.Parse()
	nodes := strings.Split(*urls, ",")
	config := &tls.Config{RootCAs: x509.NewCertPool()}
	config.RootCAs.AppendCertsFromPEM(must(os.ReadFile(*caFile)))

	var group sync.WaitGroup
	for node := range nodes {
		client := newClient(nodes, node, config)
		for worker := range workersPerClient {
			group.Go(func() {
				for i := node*workersPerClient + worker; i < *held; i += len(nodes) * workersPerClient {
					lock := must(client.Acquire(context.Background(), fmt.Sprint(*prefix, ":held/", i), nil))
					context.AfterFunc(lock.Context(), func() { count(lock.Err()) })
				}
			})
		}
	}
	group.Wait()
	fmt.Println()

	for first := range applications {
		go func() {
			for node := first; ; node++ {
				runApplication(nodes, node%len(nodes), config)
			}
		}()
	}
	for range *lines {
		reportInterval()
	}
}

// newClient returns a client that prefers the node at index first.
func newClient(nodes []string, first int, config *tls.Config) *resplock.Client {
	return must(resplock.New(resplock.Config{URLs: slices.Concat(nodes[first:], nodes[:first]), TLS: config}))
}

func runApplication(nodes []string, first int, config *tls.Config) {
	options := must(redis.ParseURL(nodes[first]))
	options.TLSConfig.RootCAs = config.RootCAs
	options.PoolSize = workersPerClient / 4
	options.MaxRetries = -1 // a retry would hide an error
	app := application{client: newClient(nodes, first, config), redis: redis.NewClient(options)}
	app.redsync = redsync.New(goredis.NewPool(app.redis))
	defer app.client.Close()
	defer app.redis.Close()

	var cycles atomic.Int64
	var group sync.WaitGroup
	for range workersPerClient {
		group.Go(func() {
			for cycles.Add(1) <= cyclesPerClient {
				latency, err := app.cycle()
				count(err)
				latencies <- latency
			}
		})
	}
	group.Wait()
}

func (a application) cycle() (time.Duration, error) {
	ctx, start := context.Background(), time.Now()
	key := fmt.Sprint(*prefix, ":orders/", keyNumber.Add(1))
	switch percent := mathrand.IntN(100); {
	case percent < 3:
		return 0, contend(a.client.Acquire)
	case percent < 5:
		return 0, contend(a.client.TryAcquire)
	case percent < 7: // a holder that crashes, so that its lock expires
		err := a.redis.Do(ctx, "LOCK.ACQUIRE", key, rand.Text(), "TTL", abandonedTTLMs, "REQUEST", rand.Text()).Err()
		return time.Since(start), err
	case percent < 17:
		mutex := a.redsync.NewMutex(key, redsync.WithExpiry(30*time.Second), redsync.WithTries(1))
		if err := mutex.Lock(); err != nil {
			return 0, err
		}
		latency := time.Since(start)
		hold()
		_, err := mutex.Unlock()
		return latency, err
	default:
		lock, err := a.client.Acquire(ctx, key, nil)
		if err != nil {
			return 0, err
		}
		latency := time.Since(start)
		hold()
		return latency, lock.Release()
	}
}

// contend competes for one of a few keys, and checks mutual exclusion.
func contend(acquire func(context.Context, string, *resplock.Options) (*resplock.Lock, error)) error {
	number := mathrand.IntN(contendedKeys)
	lock, err := acquire(context.Background(), fmt.Sprint(*prefix, ":contended/", number), nil)
	if errors.Is(err, resplock.ErrHeld) {
		return nil
	} else if err != nil {
		return err
	}
	if holders[number].Add(1) != 1 {
		count(fmt.Errorf("%s has two holders", lock.Name()))
	}
	hold()
	holders[number].Add(-1)
	return lock.Release()
}

func hold() {
	time.Sleep(time.Duration(mathrand.ExpFloat64() * float64(meanHoldTime)))
}

// count records a lost lock or another error, and logs the first few. It ignores nil.
func count(err error) {
	if err == nil {
		return
	}
	counter := &errorCount
	if errors.Is(err, resplock.ErrLost) {
		counter = &lostCount
	}
	if counter.Add(1) <= reportedErrorsMax {
		log.Print(err)
	}
}

// reportInterval waits for one interval's cycles, and prints its p99 latency and the totals so far.
func reportInterval() {
	measured := []time.Duration{0}
	for range *interval {
		if latency := <-latencies; latency > 0 {
			measured = append(measured, latency)
		}
	}
	slices.Sort(measured)
	p99 := measured[len(measured)*99/100]
	fmt.Println(string(must(json.Marshal(map[string]any{
		"acquire_p99_ms": p99.Seconds() * 1000, "errors": errorCount.Load(), "lost_locks": lostCount.Load(),
	}))))
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
