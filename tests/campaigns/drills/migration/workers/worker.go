// A redsync worker.
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"

	"github.com/go-redsync/redsync/v4"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/redis/go-redis/v9"

	"resplock"
)

// The drill inserts the example here.

var input = bufio.NewScanner(os.Stdin)

func hold(ctx context.Context, token int64) error {
	fmt.Println("granted", token)
	for input.Scan() && input.Text() == "renew" {
		reply("ok", ctx.Err())
	}
	return nil
}

func reply(text string, err error) {
	if err != nil {
		text = "failed " + strings.ReplaceAll(err.Error(), "\n", " ")
	}
	fmt.Println(text)
}

func run(old *redis.Client, client *resplock.Client, phase int, name string) (string, error) {
	ctx := context.Background()
	if phase > 0 {
		return "ok", withBothLocks(ctx, old, client, name, phase, hold)
	}
	mutex := redsync.New(goredis.NewPool(old)).NewMutex(name, redsync.WithTries(3))
	var taken *redsync.ErrTaken
	if err := mutex.Lock(); errors.As(err, &taken) || errors.Is(err, redsync.ErrFailed) {
		return "busy", nil
	} else if err != nil {
		return "", err
	}
	defer mutex.Unlock()
	token, err := old.Incr(ctx, name+":token").Result()
	if err != nil {
		return "", err
	}
	return "ok", hold(ctx, token)
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func main() {
	old := redis.NewClient(must(redis.ParseURL(os.Getenv("REDIS_URL"))))
	client := must(resplock.New(resplock.Config{URLs: []string{os.Getenv("RESPLOCK_URL")}}))
	for input.Scan() {
		route, name, _ := strings.Cut(input.Text(), " ")
		reply(run(old, client, must(strconv.Atoi(route)), name))
	}
}
