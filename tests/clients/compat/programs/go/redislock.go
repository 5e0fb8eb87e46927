package main

import (
	"context"
	"errors"
	"time"

	"github.com/bsm/redislock"
)

type redislocks struct {
	client *redislock.Client
	held   map[string]*redislock.Lock
}

func (user redislocks) take(ctx context.Context, name string, ttl time.Duration) (bool, error) {
	return user.obtain(ctx, name, ttl, nil)
}

func (user redislocks) wait(ctx context.Context, name string, ttl time.Duration) (bool, error) {
	patiently := redislock.Options{RetryStrategy: redislock.LinearBackoff(20 * time.Millisecond)}
	return user.obtain(ctx, name, ttl, &patiently)
}

func (user redislocks) obtain(
	ctx context.Context, name string, ttl time.Duration, options *redislock.Options,
) (bool, error) {
	lock, err := user.client.Obtain(ctx, name, ttl, options)
	if errors.Is(err, redislock.ErrNotObtained) {
		return false, nil
	}
	if err == nil {
		user.held[name] = lock
	}
	return err == nil, err
}

func (user redislocks) extend(ctx context.Context, name string, ttl time.Duration) (bool, error) {
	err := user.held[name].Refresh(ctx, ttl, nil)
	return err == nil, err
}

func (user redislocks) release(ctx context.Context, name string) error {
	return user.held[name].Release(ctx)
}

func main() {
	serve(`{"waits": true}`, func(way string, addresses []string) (locks, error) {
		return redislocks{redislock.New(connectGoRedis(way, addresses)), map[string]*redislock.Lock{}}, nil
	})
}
