// go-redis has no locks of its own: SET NX PX and scripts, as its users write them.
package main

import (
	"context"
	"crypto/rand"
	"errors"
	"time"

	"github.com/redis/go-redis/v9"
)

var (
	releaseScript = redis.NewScript(`if redis.call("get", KEYS[1]) == ARGV[1] then return redis.call("del", KEYS[1]) else return 0 end`)
	extendScript  = redis.NewScript(`if redis.call("get", KEYS[1]) == ARGV[1] then return redis.call("pexpire", KEYS[1], ARGV[2]) else return 0 end`)
)

type byHand struct {
	client redis.UniversalClient
	tokens map[string]string
}

func (user byHand) take(ctx context.Context, name string, ttl time.Duration) (bool, error) {
	token := rand.Text()
	taken, err := user.client.SetNX(ctx, name, token, ttl).Result()
	if taken {
		user.tokens[name] = token
	}
	return taken, err
}

func (user byHand) wait(ctx context.Context, name string, ttl time.Duration) (bool, error) {
	panic("the program tries again")
}

func (user byHand) extend(ctx context.Context, name string, ttl time.Duration) (bool, error) {
	return extendScript.Run(ctx, user.client, []string{name}, user.tokens[name], ttl.Milliseconds()).Bool()
}

func (user byHand) release(ctx context.Context, name string) error {
	released, err := releaseScript.Run(ctx, user.client, []string{name}, user.tokens[name]).Bool()
	if err == nil && !released {
		return errors.New("it was not ours")
	}
	return err
}

func main() {
	serve(`{}`, func(way string, addresses []string) (locks, error) {
		return byHand{connectGoRedis(way, addresses), map[string]string{}}, nil
	})
}
