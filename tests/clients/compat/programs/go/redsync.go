package main

import (
	"context"
	"errors"
	"time"

	"github.com/go-redsync/redsync/v4"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
)

type redsyncLocks struct {
	redsync *redsync.Redsync
	held    map[string]*redsync.Mutex
}

func (user redsyncLocks) take(ctx context.Context, name string, ttl time.Duration) (bool, error) {
	return user.lock(name, (*redsync.Mutex).TryLockContext, ctx, redsync.WithExpiry(ttl))
}

func (user redsyncLocks) wait(ctx context.Context, name string, ttl time.Duration) (bool, error) {
	return user.lock(name, (*redsync.Mutex).LockContext, ctx, redsync.WithExpiry(ttl), redsync.WithTries(1000))
}

func (user redsyncLocks) lock(
	name string, how func(*redsync.Mutex, context.Context) error, ctx context.Context, options ...redsync.Option,
) (bool, error) {
	// By default, an attempt times out after 5% of the TTL, which is 50 ms for the shortest locks here.
	mutex := user.redsync.NewMutex(name, append(options, redsync.WithTimeoutFactor(0.5))...)
	err := how(mutex, ctx)
	if err == nil {
		user.held[name] = mutex
	}
	var taken *redsync.ErrTaken
	if errors.As(err, &taken) || errors.Is(err, redsync.ErrFailed) {
		return false, nil
	}
	return err == nil, err
}

func (user redsyncLocks) extend(ctx context.Context, name string, ttl time.Duration) (bool, error) {
	// It extends by the expiry that the mutex was made with.
	mutex := user.redsync.NewMutex(name, redsync.WithExpiry(ttl), redsync.WithValue(user.held[name].Value()))
	return mutex.ExtendContext(ctx)
}

func (user redsyncLocks) release(ctx context.Context, name string) error {
	_, err := user.held[name].UnlockContext(ctx)
	return err
}

func main() {
	serve(`{"waits": true}`, func(way string, addresses []string) (locks, error) {
		pool := goredis.NewPool(connectGoRedis(way, addresses))
		return redsyncLocks{redsync.New(pool), map[string]*redsync.Mutex{}}, nil
	})
}
