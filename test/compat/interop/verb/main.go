// Command verb calls one method of the Redis backend. It is built against a released distmutex, so
// it must use no API newer than commit 2d45637.
//
//	verb VERB KEY OWNER TOKEN URL
//
// It prints the result of inspect as JSON.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"os"
	"strconv"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis"
)

func main() {
	token, err := strconv.ParseInt(os.Args[4], 10, 64)
	if err == nil {
		l := backend.Lease{Key: os.Args[2], Owner: os.Args[3], Token: backend.Token(token), TTL: 20 * time.Second, Start: time.Now()}
		err = run(context.Background(), os.Args[1], l, os.Args[5])
	}
	if err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, verb string, l backend.Lease, url string) error {
	b, err := redis.Open(ctx, nil, url+"?read_timeout=1m&dial_timeout=1m")
	if err != nil {
		return err
	}
	defer b.Close(ctx)
	// Call Inspect for every verb. It runs a script, which makes the backend detect the server's
	// native commands and use them in later calls.
	//lint:ignore SA1019 the released commit has no Resolve
	seen, err := backend.Inspect(ctx, b, l.Key)
	if err != nil {
		return err
	}
	switch verb {
	case "inspect":
		return json.NewEncoder(os.Stdout).Encode(seen)
	case "renew":
		return b.Renew(ctx, l)
	case "release":
		return b.Release(ctx, l)
	case "revoke":
		//lint:ignore SA1019 the released commit has no Resolve
		_, err := backend.Revoke(ctx, b, l.Key, l.Token)
		return err
	case "transfer":
		to := l
		to.Owner, to.Token = "importer", 0
		//lint:ignore SA1019 the released commit has no Resolve
		_, err := backend.Transfer(ctx, b, l, to)
		return err
	case "refused":
		l.Owner, l.Token = "another", 0
		if _, err := b.Acquire(ctx, l); !errors.Is(err, backend.ErrHeld) {
			return fmt.Errorf("acquire: %v, want ErrHeld", err)
		}
		return nil
	}
	return fmt.Errorf("no verb is called %q", verb)
}
