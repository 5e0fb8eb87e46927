// Lock cycles with bsm/redislock. See ../../cycles.py.
package main

import (
	"context"
	"log"
	"os"
	"time"

	"github.com/bsm/redislock"
	"github.com/redis/go-redis/v9"
)

func main() {
	ctx := context.Background()
	options := redis.Options{Addr: "127.0.0.1:" + os.Args[2], DialTimeout: time.Minute, ReadTimeout: time.Minute}
	client := redislock.New(redis.NewClient(&options))
	for _, key := range os.Args[3:] {
		lock, err := client.Obtain(ctx, key, time.Hour, nil)
		if err == nil {
			err = lock.Release(ctx)
		}
		if err != nil {
			log.Fatal(err)
		}
	}
}
