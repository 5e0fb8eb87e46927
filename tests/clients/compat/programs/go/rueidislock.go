package main

import (
	"context"
	"errors"
	"time"

	"github.com/redis/rueidis"
	"github.com/redis/rueidis/rueidislock"
)

// rueidisLocks are renewed by the library until their context ends, so their TTL is that of the context.
type rueidisLocks struct {
	locker rueidislock.Locker
	held   map[string]context.CancelFunc
}

func (user rueidisLocks) take(_ context.Context, name string, ttl time.Duration) (bool, error) {
	return user.lock(user.locker.TryWithContext, name, ttl)
}

func (user rueidisLocks) wait(_ context.Context, name string, ttl time.Duration) (bool, error) {
	return user.lock(user.locker.WithContext, name, ttl)
}

func (user rueidisLocks) lock(
	how func(context.Context, string) (context.Context, context.CancelFunc, error), name string, ttl time.Duration,
) (bool, error) {
	limited, end := context.WithTimeout(context.Background(), ttl)
	_, release, err := how(limited, name)
	if err == nil {
		user.held[name] = func() { release(); end() }
		return true, nil
	}
	end()
	if errors.Is(err, rueidislock.ErrNotLocked) {
		return false, nil
	}
	return false, err
}

func (user rueidisLocks) extend(ctx context.Context, name string, ttl time.Duration) (bool, error) {
	panic("the library does it by itself")
}

func (user rueidisLocks) release(_ context.Context, name string) error {
	user.held[name]()
	return nil
}

func main() {
	serve(`{"key": "rueidislock:0:*", "waits": true, "extends": false}`, func(way string, addresses []string) (locks, error) {
		options := rueidis.ClientOption{InitAddress: addresses, DisableCache: true}
		switch way {
		case "sentinel":
			options.Sentinel.MasterSet = "resplock"
		case "standalone":
			options.ForceSingleClient = true
		}
		locker, err := rueidislock.NewLocker(rueidislock.LockerOption{
			ClientOption: options,
			KeyMajority:  1,
			// By default it gives up after 20 ms, and disks may take longer.
			TryNextAfter: 200 * time.Millisecond,
		})
		return rueidisLocks{locker, map[string]context.CancelFunc{}}, err
	})
}
