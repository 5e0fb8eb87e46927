package resplock_test

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	. "resplock"
	"resplock/resplocktest"
)

// startCluster returns the URLs of three real nodes.
func startCluster(t *testing.T) []string {
	var listeners []net.Listener
	var ports, members []string // each node has a client port and a peer port
	for range 6 {
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		ExpectError(t, err, nil)
		listeners, ports = append(listeners, listener), append(ports, fmt.Sprint(listener.Addr().(*net.TCPAddr).Port))
	}
	for _, listener := range listeners {
		listener.Close()
	}
	urls := make([]string, 3)
	for i := range urls {
		members = append(members, fmt.Sprintf("n%d=127.0.0.1:%s@%s", i, ports[i], ports[i+3]))
	}
	var group sync.WaitGroup
	for i := range urls {
		group.Go(func() { // a node is not ready until the cluster has formed
			urls[i] = resplocktest.Start(t, "--node-id", fmt.Sprint("n", i), "--port", ports[i], "--peer-port", ports[i+3],
				"--cluster", strings.Join(members, ","))
		})
	}
	if group.Wait(); t.Failed() {
		t.FailNow()
	}
	return urls
}

func TestClientMovesToLeaderOfRealClusterAndKeepsItsLock(t *testing.T) {
	t.Parallel()
	urls := startCluster(t)
	isLeader := func(url string) bool {
		client := Connect(t, Config{URLs: []string{url}})
		defer client.Close()
		return Field(Do(t, client, "HELLO", "3"), "role") == "master"
	}
	Eventually(t, "a leader", func() bool { return slices.ContainsFunc(urls, isLeader) })
	if isLeader(urls[0]) {
		slices.Reverse(urls)
	}
	client := Connect(t, Config{URLs: urls})
	lock := MustAcquire(t, client, "held", nil)
	PreferLeaderEvery(client, 20*time.Millisecond)
	Eventually(t, "the move", func() bool {
		ExpectError(t, client.WithLock(t.Context(), "k", nil, func(context.Context, *Lock) error { return nil }), nil)
		return isLeader(CommandURL(client))
	})
	ExpectError(t, lock.Release(), nil)
}
