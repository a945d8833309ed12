package redis_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/backend/redis"
)

func ExampleQuorum_Acquire() {
	var clients []goredis.UniversalClient
	for range 3 {
		client, stop := newExampleClient()
		defer stop()
		clients = append(clients, client)
	}
	ctx := context.Background()
	q, err := redis.NewQuorum(clients, &redis.Options{Quorum: quorum.Options{NodeTimeout: 5 * time.Second}})
	if err != nil {
		fmt.Println(err)
		return
	}
	defer q.Close(ctx)

	_, err = q.Acquire(ctx, newReportLease("a"))
	fmt.Println(err)
	_, err = q.Acquire(ctx, newReportLease("b"))
	fmt.Println(errors.Is(err, backend.ErrHeld))
	// Output:
	// <nil>
	// true
}

func ExampleQuorum_AcquireBatch() {
	var clients []goredis.UniversalClient
	for range 3 {
		client, stop := newExampleClient()
		defer stop()
		clients = append(clients, client)
	}
	ctx := context.Background()
	q, err := redis.NewQuorum(clients, &redis.Options{Quorum: quorum.Options{NodeTimeout: 5 * time.Second}})
	if err != nil {
		fmt.Println(err)
		return
	}
	defer q.Close(ctx)

	invoice := newReportLease("b")
	invoice.Key = "invoice"
	results, err := q.AcquireBatch(ctx, []backend.Lease{newReportLease("a"), invoice})
	if err != nil {
		fmt.Println(err)
		return
	}
	for _, r := range results {
		fmt.Println(r.Lease.Key, r.Err)
	}
	// Output:
	// report <nil>
	// invoice <nil>
}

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

	_, err = q.Acquire(ctx, newReportLease("a"))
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
