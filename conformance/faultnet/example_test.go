package faultnet_test

import (
	"context"
	"fmt"
	"log/slog"
	"testing"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/conformance"
	"github.com/distmutex/distmutex/conformance/faultnet"
)

// open makes a client of the Redis server at addr, whose connections go through link.
func open(t testing.TB, link *faultnet.Link, addr string) backend.Backend {
	// Instead of a Dialer, you can set Addr: link.Proxy(addr).
	client := goredis.NewClient(&goredis.Options{Addr: addr, Dialer: link.DialContext})
	b, err := redis.New(client, &redis.Options{Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		b.Close(context.Background())
		client.Close()
	})
	return b
}

// harness returns the harness for the Redis server at addr. A test passes it to conformance.Run.
func harness(addr string) conformance.Harness {
	h := faultnet.Harness(func(t testing.TB, link *faultnet.Link) backend.Backend { return open(t, link, addr) })
	h.Server = "Redis"
	h.Faults.NotApplicable = []string{"Minority"}
	return h
}

func Example() {
	h := harness("127.0.0.1:6379")
	fmt.Println("late requests:", h.Faults.DelayAfter != nil)
	fmt.Println("crashes:", h.Faults.Crash != nil) // faultnet can't kill and restart your server
	// Output:
	// late requests: true
	// crashes: false
}
