// The driver for examples/lock.go. A cancellation or a timeout ends the context.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"
	"time"
)

func milliseconds(text string) time.Duration {
	duration, err := time.ParseDuration(text + "ms")
	if err != nil {
		panic(err)
	}
	return duration
}

func work(ctx context.Context, token int64) error {
	defer context.AfterFunc(ctx, func() { fmt.Println("stopping") })()
	fmt.Println("started", token)
	_, err := io.Copy(io.Discard, os.Stdin)
	return err
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	if timeout := milliseconds(os.Args[3]); timeout > 0 {
		ctx, stop = context.WithTimeout(ctx, timeout)
		defer stop()
	}
	switch err := WithLock(ctx, os.Args[4:], os.Args[1], milliseconds(os.Args[2]), work); {
	case errors.Is(err, ErrLockLost):
		os.Exit(123)
	case err != nil && errors.Is(err, ctx.Err()):
		os.Exit(124)
	case err != nil:
		panic(err)
	}
}
