package resplock

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"time"
)

func delayLookups(client *Client, delay func() time.Duration) {
	for _, each := range client.nodes {
		each.host.lookup = func(ctx context.Context, name string) ([]net.IPAddr, error) {
			if !sleep(ctx, delay()) {
				return nil, ctx.Err()
			}
			return lookUpIP(ctx, name)
		}
	}
}

func TestImpatientCallsShareSlowLookup(t *testing.T) {
	t.Parallel()
	client := clientOf(t, startFake(t, nil))
	delayLookups(client, func() time.Duration { return 3 * time.Second })
	call := client.newCall()
	call.patience = minPatience // each connection is replaced before its lookup ends
	_, err := client.send(t.Context(), call, "PING")
	ExpectError(t, err, nil)
}

func TestWaiterConnectsWithinGracePeriodDespiteSlowLookups(t *testing.T) {
	t.Parallel()
	node := startFake(t, script{"LOCK.ACQUIRE": {held, granted}})
	client := clientOf(t, node, node, node)
	delayLookups(client, slowAfterAcquire(node))
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	ExpectError(t, client.WithLock(ctx, "k", longTTL, func(context.Context, *Lock) error { return nil }), nil)
}

func TestLockSurvivesReconnectWithSlowLookups(t *testing.T) {
	t.Parallel()
	node := startFake(t, script{"LOCK.RENEW": {hangUp, ""}})
	client := clientOf(t, node)
	delayLookups(client, slowAfterAcquire(node))
	lock := MustAcquire(t, client, "k", &Options{TTL: 30 * time.Second})
	deadline := lock.deadline()
	node.await(t, "LOCK.RENEW", 1)
	Eventually(t, "the renewal", func() bool { return lock.deadline().After(deadline) })
	ExpectError(t, lock.Err(), nil)
}

func slowAfterAcquire(node *fakeNode) func() time.Duration {
	return func() time.Duration {
		return time.Duration(min(len(node.received("LOCK.ACQUIRE")), 1)) * 5 * time.Second
	}
}

func TestReconnectFindsNodeAtNewAddress(t *testing.T) {
	node := startFake(t, nil)
	client := Connect(t, Config{URLs: []string{node.url}, RetryTimeout: 5 * time.Second})
	var lookups atomic.Int32
	client.nodes[0].host.lookup = func(context.Context, string) ([]net.IPAddr, error) {
		if lookups.Add(1) == 1 {
			return []net.IPAddr{{IP: net.IPv6loopback}}, nil // the node does not listen there
		}
		return []net.IPAddr{{IP: net.IPv4(127, 0, 0, 1)}}, nil
	}
	MustAcquire(t, client, "k", longTTL)
}
