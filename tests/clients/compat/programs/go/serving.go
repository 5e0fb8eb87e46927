// What the adapters for Go have in common; adapters.py tells what an adapter is.
// Usage: PROGRAM standalone|cluster|sentinel HOST:PORT...
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"
)

const patience = 20 * time.Second

// locks are one user's, with at most one lock of each name.
type locks interface {
	take(ctx context.Context, name string, ttl time.Duration) (bool, error)
	// wait is only called when the library waits by itself.
	wait(ctx context.Context, name string, ttl time.Duration) (bool, error)
	extend(ctx context.Context, name string, ttl time.Duration) (bool, error)
	release(ctx context.Context, name string) error
}

// serve carries out what standard input asks for, for each user in turn.
func serve(about string, connect func(way string, addresses []string) (locks, error)) {
	fmt.Println(about)
	users := map[string]chan []string{}
	lines := bufio.NewScanner(os.Stdin)
	for lines.Scan() {
		words := strings.Fields(lines.Text())
		asked, known := users[words[0]]
		if !known {
			asked = make(chan []string, 16)
			users[words[0]] = asked
			go func() {
				var user locks
				err := errors.New("not connected")
				for words := range asked {
					if err != nil {
						user, err = connect(os.Args[1], os.Args[2:])
					}
					if err != nil {
						fmt.Println(words[0], "error", err)
						continue
					}
					fmt.Println(words[0], answer(user, words[1], words[2], words[3]))
				}
			}()
		}
		asked <- words
	}
}

func answer(user locks, verb, name, ms string) string {
	number, _ := strconv.Atoi(ms)
	ttl := time.Duration(number) * time.Millisecond
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	done, err := false, error(nil)
	switch verb {
	case "take":
		done, err = user.take(ctx, name, ttl)
	case "wait":
		done, err = user.wait(ctx, name, ttl)
	case "extend":
		done, err = user.extend(ctx, name, ttl)
	case "release":
		done, err = true, user.release(ctx, name)
	}
	switch {
	case err != nil:
		return "error " + strings.ReplaceAll(err.Error(), "\n", " ")
	case done:
		return "yes"
	default:
		return "no"
	}
}
