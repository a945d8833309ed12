package redis_test

import (
	"context"
	"errors"
	"fmt"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/backend/redis"
)

// newExampleBackend returns a backend on a simulated server, and a function that closes both.
func newExampleBackend() (b *redis.Backend, end func()) {
	s := startExampleServer()
	client := goredis.NewClient(&goredis.Options{Addr: s.Addr()})
	b, err := redis.New(client, nil)
	if err != nil {
		panic(err)
	}
	return b, func() {
		b.Close(context.Background())
		client.Close()
		s.Close()
	}
}

// newReportLease returns a request to hold the key "report" for ten seconds.
func newReportLease(owner string) backend.Lease {
	return backend.Lease{Key: "report", Owner: owner, TTL: 10 * time.Second, Start: time.Now()}
}

// With ErrHeld, Acquire returns the rest of the holder's term and the key's last token.
func ExampleBackend_Acquire() {
	b, end := newExampleBackend()
	defer end()
	ctx := context.Background()
	held, err := b.Acquire(ctx, newReportLease("a"))
	fmt.Println(err)
	seen, err := b.Acquire(ctx, newReportLease("b"))
	fmt.Println(errors.Is(err, backend.ErrHeld), seen.TTL > 9*time.Second, seen.Token == held.Token)
	// Output:
	// <nil>
	// true true true
}

// Each lease of a batch has a result of its own.
func ExampleBackend_AcquireBatch() {
	b, end := newExampleBackend()
	defer end()
	ctx := context.Background()
	if _, err := b.Acquire(ctx, newReportLease("a")); err != nil {
		panic(err)
	}
	invoice := newReportLease("b")
	invoice.Key = "invoice"
	results, err := b.AcquireBatch(ctx, []backend.Lease{newReportLease("c"), invoice})
	if err != nil {
		panic(err)
	}
	fmt.Println(errors.Is(results[0].Err, backend.ErrHeld), results[1].Err)
	// Output: true <nil>
}

// The stamp of a free key is zero.
func ExampleBackend_Probe() {
	b, end := newExampleBackend()
	defer end()
	ctx := context.Background()
	if _, err := b.Acquire(ctx, newReportLease("a")); err != nil {
		panic(err)
	}
	stamps, err := b.Probe(ctx, []string{"report", "invoice"})
	if err != nil {
		panic(err)
	}
	fmt.Println(stamps[0] == 0, stamps[1] == 0)
	// Output: false true
}

func ExampleBackend_Renew() {
	b, end := newExampleBackend()
	defer end()
	ctx := context.Background()
	held, err := b.Acquire(ctx, newReportLease("a"))
	if err != nil {
		panic(err)
	}
	held.Start = time.Now() // when this renewal began
	fmt.Println(b.Renew(ctx, held))
	fmt.Println(errors.Is(b.Renew(ctx, newReportLease("b")), backend.ErrLost))
	// Output:
	// <nil>
	// true
}

func ExampleBackend_Release() {
	b, end := newExampleBackend()
	defer end()
	ctx := context.Background()
	held, err := b.Acquire(ctx, newReportLease("a"))
	if err != nil {
		panic(err)
	}
	fmt.Println(b.Release(ctx, held))
	fmt.Println(b.Release(ctx, held)) // a retry, as after a lost reply
	// Output:
	// <nil>
	// <nil>
}

func ExampleBackend_Close() {
	b, end := newExampleBackend()
	defer end()
	ctx := context.Background()
	fmt.Println(b.Close(ctx))
	_, err := b.Acquire(ctx, newReportLease("a"))
	fmt.Println(errors.Is(err, goredis.ErrClosed))
	// Output:
	// <nil>
	// true
}

// newExampleQuorum returns a quorum of three simulated servers, and a function that stops them.
func newExampleQuorum() (q *redis.Quorum, end func()) {
	var clients []goredis.UniversalClient
	var ends []func()
	for range 3 {
		s := startExampleServer()
		client := goredis.NewClient(&goredis.Options{Addr: s.Addr()})
		clients = append(clients, client)
		ends = append(ends, func() { client.Close() }, s.Close)
	}
	q, err := redis.NewQuorum(clients, &redis.Options{Quorum: quorum.Options{NodeTimeout: 5 * time.Second}})
	if err != nil {
		panic(err)
	}
	return q, func() {
		for _, end := range ends {
			end()
		}
	}
}

// Close waits for the requests in flight. It leaves the clients open, for the caller to close.
func ExampleQuorum_Close() {
	q, end := newExampleQuorum()
	defer end()
	ctx := context.Background()
	held, err := q.Acquire(ctx, newReportLease("a"))
	if err != nil {
		panic(err)
	}
	if err := q.Release(ctx, held); err != nil {
		panic(err)
	}
	fmt.Println(q.Close(ctx))
	// Output: <nil>
}

// DeclareNew makes new servers usable at once. All of the servers must answer, and be empty. (The
// simulated servers of this example are never quarantined.)
func ExampleQuorum_DeclareNew() {
	q, end := newExampleQuorum()
	defer end()
	ctx := context.Background()
	defer q.Close(ctx)
	if err := q.DeclareNew(ctx); err != nil { // once, when you set the servers up
		fmt.Println(err)
		return
	}
	held, err := q.Acquire(ctx, newReportLease("a"))
	fmt.Println(err, q.Release(ctx, held))
	// Output: <nil> <nil>
}

func ExampleBackend_Inspect() {
	b, end := newExampleBackend()
	defer end()
	ctx := context.Background()
	held, err := b.Acquire(ctx, newReportLease("a"))
	if err != nil {
		panic(err)
	}
	seen, err := b.Inspect(ctx, "report")
	fmt.Println(seen.Held, seen.Token == held.Token, seen.Waiting, err)
	// Output: true true 0 <nil>
}

func ExampleBackend_Describe() {
	b, end := newExampleBackend()
	defer end()
	ctx := context.Background()
	held, err := b.Acquire(ctx, newReportLease("a"))
	if err != nil {
		panic(err)
	}
	if err := b.Describe(ctx, held, backend.Holder{Label: "nightly"}); err != nil {
		panic(err)
	}
	seen, err := b.Inspect(ctx, "report")
	if err != nil {
		panic(err)
	}
	fmt.Println(seen.Holder.Label)
	// Output: nightly
}

func ExampleBackend_Revoke() {
	b, end := newExampleBackend()
	defer end()
	ctx := context.Background()
	held, err := b.Acquire(ctx, newReportLease("a"))
	if err != nil {
		panic(err)
	}
	left, err := b.Revoke(ctx, "report", held.Token)
	fmt.Println(left > 9*time.Second, err)
	fmt.Println(errors.Is(b.Renew(ctx, held), backend.ErrLost))
	// Output:
	// true <nil>
	// true
}

func ExampleBackend_Transfer() {
	b, end := newExampleBackend()
	defer end()
	ctx := context.Background()
	held, err := b.Acquire(ctx, newReportLease("a"))
	if err != nil {
		panic(err)
	}
	next, err := b.Transfer(ctx, held, newReportLease("b"))
	fmt.Println(next.Token > held.Token, err)
	// Output: true <nil>
}

func ExampleBackend_Park() {
	b, end := newExampleBackend()
	defer end()
	ctx := context.Background()
	held, err := b.Acquire(ctx, newReportLease("a"))
	if err != nil {
		panic(err)
	}
	if err := b.Park(ctx, held, 12*time.Hour, backend.Holder{Label: "nightly"}); err != nil {
		panic(err)
	}
	seen, err := b.Inspect(ctx, "report")
	fmt.Println(seen.Parked, seen.Left.Round(time.Hour), err)
	// Output: true 12h0m0s <nil>
}

func ExampleBackend_List() {
	b, end := newExampleBackend()
	defer end()
	ctx := context.Background()
	held, err := b.Acquire(ctx, newReportLease("a"))
	if err != nil {
		panic(err)
	}
	if err := b.Describe(ctx, held, backend.Holder{Host: "web-3"}); err != nil {
		panic(err)
	}
	locks, err := b.List(ctx, "")
	if err != nil {
		panic(err)
	}
	for _, l := range locks {
		fmt.Println(l.Key, l.Holder.Host)
	}
	// Output: report web-3
}
