// cycles is the Go SDK's driver for bench/java_client, whose docstring describes the interface.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"resplock"
)

var clients []*resplock.Client

func main() {
	if len(os.Args) != 6 {
		log.Fatal("usage: cycles ADDRESS CA_FILE USER PASSWORD KEY")
	}
	for {
		var threads int
		var isHot bool
		var seconds float64
		if _, err := fmt.Scan(&threads, &isHot, &seconds); err != nil {
			return
		}
		run(threads, isHot, time.Now().Add(time.Duration(seconds*float64(time.Second))))
	}
}

func run(threads int, isHot bool, end time.Time) {
	var cycles, handoffs, holder atomic.Int64
	var group sync.WaitGroup
	for i := range threads {
		client, key := clientAt(0), fmt.Sprint(os.Args[5], i)
		if isHot {
			client, key = clientAt(i), os.Args[5]
		}
		group.Go(func() {
			for isFirst := true; isFirst || time.Now().Before(end); isFirst = false {
				lock, err := client.Acquire(context.Background(), key, nil)
				check(err)
				cycles.Add(1)
				if holder.Swap(int64(i)) != int64(i) {
					handoffs.Add(1)
				}
				check(lock.Release())
			}
		})
	}
	group.Wait()
	fmt.Println(cycles.Load(), handoffs.Load())
}

func clientAt(index int) *resplock.Client {
	if index == len(clients) {
		authority, err := os.ReadFile(os.Args[2])
		check(err)
		roots := x509.NewCertPool()
		roots.AppendCertsFromPEM(authority)
		url := fmt.Sprintf("rediss://%s:%s@%s", os.Args[3], os.Args[4], os.Args[1])
		client, err := resplock.New(resplock.Config{URLs: []string{url}, TLS: &tls.Config{RootCAs: roots}})
		check(err)
		clients = append(clients, client)
	}
	return clients[index]
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
