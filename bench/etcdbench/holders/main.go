// holders is the etcd counterpart of bench/clients/holders.py, with the same arguments and output. It uses the
// sessions and mutexes of etcd's official client. That client spreads its requests over all nodes, so a grant
// has "-" for the first address.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"os"
	"strconv"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.uber.org/zap"
)

const (
	pause = 500 * time.Millisecond
	// A request that was forwarded to a failed leader gets no reply for 7 s. Like resplock's client, send it again
	// after this long, and accept a late reply to any copy.
	patience = 2 * time.Second
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal("holders: ", err)
	}
	return value
}

func newSession(endpoints []string, ttl int) *concurrency.Session {
	client := must(clientv3.New(clientv3.Config{Endpoints: endpoints, Logger: zap.NewNop()}))
	return must(concurrency.NewSession(client, concurrency.WithTTL(ttl)))
}

// acquire returns once one of its attempts has locked a new mutex.
func acquire(session *concurrency.Session, name string) *concurrency.Mutex {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	locked := make(chan *concurrency.Mutex)
	for attempt := 0; ; attempt++ {
		go func() {
			mutex := concurrency.NewMutex(session, fmt.Sprintf("%s-%d", name, attempt))
			if mutex.TryLock(ctx) == nil {
				select {
				case locked <- mutex:
				case <-ctx.Done():
				}
			}
		}()
		select {
		case mutex := <-locked:
			return mutex
		case <-time.After(patience):
		}
	}
}

func timeGrants(session *concurrency.Session, prefix string) {
	for serial := 0; ; serial++ {
		sent := time.Now()
		mutex := acquire(session, fmt.Sprintf("%s/%d", prefix, serial))
		fmt.Printf("grant %f %f -\n", float64(sent.UnixMicro())/1e6, float64(time.Now().UnixMicro())/1e6)
		ctx, cancel := context.WithTimeout(context.Background(), patience)
		_ = mutex.Unlock(ctx) // if this fails, the key remains, but it is never requested again
		cancel()
		time.Sleep(pause)
	}
}

func main() {
	log.SetFlags(0)
	if len(os.Args) < 4 {
		log.Fatal("usage: holders HOLDERS TTL_SECONDS HOST:PORT...")
	}
	holders, ttl, endpoints := must(strconv.Atoi(os.Args[1])), must(strconv.Atoi(os.Args[2])), os.Args[3:]
	for number := range holders {
		session := newSession(endpoints, ttl)
		acquire(session, fmt.Sprintf("held/%d", number))
		go func() {
			<-session.Done()
			fmt.Println("lost")
		}()
		time.Sleep(time.Duration(ttl) * time.Second / time.Duration(3*holders))
	}
	for number := range endpoints {
		go timeGrants(newSession(endpoints, 3600), fmt.Sprintf("new/%d", number))
	}
	fmt.Println("ready")
	_, _ = io.Copy(io.Discard, os.Stdin)
}
