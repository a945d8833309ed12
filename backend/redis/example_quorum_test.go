package redis_test

import (
	"context"
	"fmt"
	"log"
	"log/slog"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/backend/redis"
)

// Call DeclareNew once for brand-new servers, before the first lock, so that they can be used at
// once.
func ExampleOpenQuorum() {
	var urls []string
	for range 3 {
		s := startExampleServer()
		defer s.Close()
		urls = append(urls, "redis://"+s.Addr()+"?dial_timeout=5s&read_timeout=5s")
	}
	ctx := context.Background()
	o := &redis.Options{Quorum: quorum.Options{NodeTimeout: 5 * time.Second}, Logger: slog.New(slog.DiscardHandler)}
	q, err := redis.OpenQuorum(ctx, o, urls...)
	if err != nil {
		fmt.Println(err)
		return
	}
	defer q.Close(ctx)
	fmt.Println(q.DeclareNew(ctx))

	_, err = q.Acquire(ctx, backend.Lease{Key: "report", Owner: "a random string", TTL: 10 * time.Second, Start: time.Now()})
	fmt.Println(err)
	// Output:
	// <nil>
	// <nil>
}

// When a program sets up brand-new servers, it can call DeclareNew to skip their first quarantine.
// This example needs a real server.
func ExampleBackend_DeclareNew() {
	ctx := context.Background()
	b, err := redis.Open(ctx, nil, "redis://localhost:6379?quarantine=true&max_ttl=10s")
	if err != nil {
		log.Print(err)
		return
	}
	defer b.Close(ctx)
	if err := b.(*redis.Backend).DeclareNew(ctx); err != nil {
		log.Print(err)
	}
}
