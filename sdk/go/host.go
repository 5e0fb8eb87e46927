package resplock

import (
	"cmp"
	"context"
	"net"
	"slices"
	"sync"
	"time"
)

const (
	attemptDelay  = 250 * time.Millisecond // between connection attempts, as in RFC 8305
	slowLookup    = 250 * time.Millisecond // the result of a faster lookup is not reused
	maxReuse      = 10 * time.Second
	lookupTimeout = 30 * time.Second
)

// host is the host of a URL. Its name may list several nodes, so it remembers which address to try first:
// a hung node still accepts TCP connections, and would otherwise get every one of them.
type host struct {
	name, port string
	lookup     func(context.Context, string) ([]net.IPAddr, error) // lookUpIP, except in tests

	mu         sync.Mutex
	addresses  []string  // IP:PORT from the latest lookup, best first
	reuseUntil time.Time // until then, no new lookup is needed
}

// lookUpIP reads net.DefaultResolver on each call, because the application may replace it.
func lookUpIP(ctx context.Context, name string) ([]net.IPAddr, error) {
	return net.DefaultResolver.LookupIPAddr(ctx, name)
}

// resolve returns the current addresses, best first. Those that are already known keep their order.
//
// A slow lookup outlives its connection, and its result is reused for twice as long as it took. Otherwise, each
// retry would start over, and time out too.
func (h *host) resolve(ctx context.Context) ([]string, error) {
	if addresses := h.reusable(); addresses != nil {
		return addresses, nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), lookupTimeout)
	defer cancel()
	startedAt := time.Now()
	found, err := h.lookup(ctx, h.name)
	if err != nil {
		return nil, err
	}
	var addresses []string
	for _, ip := range found {
		if address := net.JoinHostPort(ip.String(), h.port); !slices.Contains(addresses, address) {
			addresses = append(addresses, address)
		}
	}
	if len(addresses) == 0 {
		return nil, &net.DNSError{Err: "no such host", Name: h.name, IsNotFound: true}
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	slices.SortStableFunc(addresses, func(a, b string) int {
		return slices.Index(h.addresses, a) - slices.Index(h.addresses, b)
	})
	h.addresses = slices.Clone(addresses)
	// Concurrent lookups of one name end together, and the one that started first counts.
	if took := time.Since(startedAt); took >= slowLookup {
		h.reuseUntil = time.Now().Add(max(min(2*took, maxReuse), time.Until(h.reuseUntil)))
	}
	return addresses, nil
}

// reusable returns the addresses from a recent slow lookup, or nil.
func (h *host) reusable() []string {
	h.mu.Lock()
	defer h.mu.Unlock()
	if time.Now().Before(h.reuseUntil) {
		return slices.Clone(h.addresses)
	}
	return nil
}

// avoid makes an address the last choice.
func (h *host) avoid(address string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if i := slices.Index(h.addresses, address); i >= 0 {
		h.addresses = append(slices.Delete(h.addresses, i, i+1), address)
	}
}

// prefer makes an address the first choice.
func (h *host) prefer(address string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if i := slices.Index(h.addresses, address); i > 0 {
		h.addresses = slices.Insert(slices.Delete(h.addresses, i, i+1), 0, address)
	}
}

// countNodes returns how many dials reach every known address, given that the URLs take turns.
func countNodes(nodes []node) int {
	most := 1
	for _, n := range nodes {
		n.host.mu.Lock()
		most = max(most, len(n.host.addresses))
		n.host.mu.Unlock()
	}
	return most * len(nodes)
}

// dialAny returns the first TCP connection that succeeds, and the index of its address. Each attempt
// starts when another fails, or after attemptDelay.
func dialAny(ctx context.Context, addresses []string) (_ net.Conn, _ int, firstErr error) {
	type result struct {
		socket net.Conn
		index  int
		err    error
	}
	results, finished := make(chan result), make(chan struct{})
	defer close(finished)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	attempt := func(index int) {
		socket, err := new(net.Dialer).DialContext(ctx, "tcp", addresses[index])
		select {
		case results <- result{socket, index, err}:
		case <-finished:
			if err == nil {
				socket.Close()
			}
		}
	}
	for started, failed := 0, 0; failed < len(addresses); {
		var next <-chan time.Time
		if started < len(addresses) {
			go attempt(started)
			started, next = started+1, time.After(attemptDelay)
		}
		select {
		case <-next:
		case r := <-results:
			if r.err == nil {
				return r.socket, r.index, nil
			}
			failed, firstErr = failed+1, cmp.Or(firstErr, r.err)
		}
	}
	return nil, 0, firstErr
}
