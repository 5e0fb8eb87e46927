// The driver for resplock's Go SDK and etcd's concurrency.Mutex. Its first argument is "resplock" or "etcd", and
// drivers.py describes the rest of the interface.
package main

import (
	"context"
	"crypto/tls"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"go.etcd.io/etcd/client/pkg/v3/transport"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"
	"resplock"
)

// A locker acquires the lock, calls work, and releases the lock.
type locker func(ctx context.Context, work func()) error

type target struct {
	tls                 *tls.Config
	user, password, key string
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

func (t target) resplock(address string) locker {
	url := fmt.Sprintf("rediss://%s:%s@%s", t.user, t.password, address)
	client := must(resplock.New(resplock.Config{URLs: []string{url}, TLS: t.tls}))
	return func(ctx context.Context, work func()) error {
		return client.WithLock(ctx, t.key, nil, func(context.Context, *resplock.Lock) error { work(); return nil })
	}
}

func (t target) etcd(address string) locker {
	client := must(clientv3.New(clientv3.Config{
		Endpoints: []string{address}, TLS: t.tls, Username: t.user, Password: t.password, Logger: zap.NewNop(),
	}))
	mutex := concurrency.NewMutex(must(concurrency.NewSession(client)), t.key)
	return func(ctx context.Context, work func()) error {
		if err := mutex.Lock(ctx); err != nil {
			return err
		}
		work()
		return mutex.Unlock(ctx)
	}
}

func main() {
	if len(os.Args) != 9 {
		log.Fatal("usage: driver resplock|etcd ADDRESSES CA_FILE USER PASSWORD KEY WAITERS SECONDS")
	}
	addresses := strings.Split(os.Args[2], ",")
	t := target{must(transport.TLSInfo{TrustedCAFile: os.Args[3]}.ClientConfig()), os.Args[4], os.Args[5], os.Args[6]}
	lockers := make([]locker, must(strconv.Atoi(os.Args[7])))
	duration := must(time.ParseDuration(os.Args[8] + "s"))
	connect := t.resplock
	if os.Args[1] == "etcd" {
		connect = t.etcd
	}
	ctx := context.Background()
	for i := range lockers {
		lockers[i] = connect(addresses[i%len(addresses)])
		check(lockers[i](ctx, func() {})) // the clients connect lazily
	}
	var group sync.WaitGroup
	lines := make([][]byte, len(lockers))
	start := time.Now()
	for i, withLock := range lockers {
		group.Go(func() {
			for requested := time.Since(start); requested < duration; requested = time.Since(start) {
				check(withLock(ctx, func() {
					lines[i] = fmt.Appendln(lines[i], i, requested.Microseconds(), time.Since(start).Microseconds())
				}))
			}
		})
	}
	group.Wait()
	for _, each := range lines {
		must(os.Stdout.Write(each))
	}
}
