// Uses Dapr's component for locks, without the rest of Dapr, with the settings that it is given as name=value.
//
// The first word is `hold` or `try`. `hold` takes the lock, and releases it when it reads a line.
package main

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"strings"

	"github.com/dapr/components-contrib/lock"
	"github.com/dapr/components-contrib/lock/redis"
	"github.com/dapr/components-contrib/metadata"
	"github.com/dapr/kit/logger"
)

func main() {
	settings := map[string]string{}
	for _, word := range os.Args[2:] {
		name, value, _ := strings.Cut(word, "=")
		settings[name] = value
	}
	ctx := context.Background()
	store := redis.NewStandaloneRedisLock(logger.NewLogger("test"))
	if err := store.InitLockStore(ctx, lock.Metadata{Base: metadata.Base{Properties: settings}}); err != nil {
		fmt.Println(err)
		os.Exit(1)
	}
	owner := fmt.Sprint(os.Getpid())
	taken, err := store.TryLock(ctx, &lock.TryLockRequest{ResourceID: "orders", LockOwner: owner, ExpiryInSeconds: 60})
	if err != nil {
		fmt.Println(err)
		os.Exit(1)
	}
	fmt.Println("taken:", taken.Success)
	if os.Args[1] == "hold" {
		bufio.NewReader(os.Stdin).ReadString('\n')
		released, err := store.Unlock(ctx, &lock.UnlockRequest{ResourceID: "orders", LockOwner: owner})
		fmt.Println("released:", err == nil && released.Status == lock.Success)
	}
}
