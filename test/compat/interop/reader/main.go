// Command reader keeps a read lock on one key without a break, with Options.Unordered. It is built
// against both the current distmutex and a released version that supports readers.
//
//	reader MODE KEY URL…
//
// It takes the same arguments as ../client. MODE "gaps" sets Options.Gaps. For each line of its
// input, it asks for a new lease, releases the previous lease, and answers "0 admitted" or "0
// refused".
package main

import (
	"bufio"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log"
	"os"
	"reflect"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis"
)

func main() {
	if err := run(context.Background(), os.Args[1], os.Args[2], os.Args[3:]); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, mode, key string, urls []string) error {
	options := &redis.Options{Unordered: true}
	// Use reflection, since a released version may lack Options.Gaps. Such a version always acts as
	// if the option were set.
	if gaps := reflect.ValueOf(options).Elem().FieldByName("Gaps"); gaps.IsValid() {
		gaps.SetBool(mode == "gaps")
	}
	b, err := redis.Open(ctx, options, urls...)
	if err != nil {
		return err
	}
	var last *backend.Lease
	lines := bufio.NewScanner(os.Stdin)
	for lines.Scan() {
		next, err := b.Acquire(ctx, backend.Lease{Key: key, Owner: rand.Text(), TTL: 30 * time.Second, Start: time.Now(), Reader: true})
		refused := errors.Is(err, backend.ErrHeld)
		if err != nil && !refused {
			return err
		}
		if last != nil {
			if err := b.Release(ctx, *last); err != nil {
				return err
			}
		}
		if refused {
			last = nil
			fmt.Println("0 refused")
		} else {
			last = &next
			fmt.Println("0 admitted")
		}
	}
	return errors.Join(lines.Err(), b.Close(ctx))
}
