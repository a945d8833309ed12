package redis_test

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/alicebob/miniredis/v2"
	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/fencing"
	"github.com/distmutex/distmutex/internal/testing/redistest"
	"github.com/distmutex/distmutex/mutex"
)

// exampleServer is a simulated Redis server that may be closed while it has clients.
type exampleServer struct{ *miniredis.Miniredis }

func (s exampleServer) Close() { redistest.CloseMiniredis(s.Miniredis) }

// startExampleServer starts a simulated Redis server, so that the examples run anywhere.
func startExampleServer() exampleServer {
	s := miniredis.NewMiniRedis()
	if err := s.Start(); err != nil {
		panic(err)
	}
	// Freeze the server's clock too, since miniredis does not count TTLs down.
	s.SetTime(time.Now())
	return exampleServer{s}
}

// newExampleClient starts a simulated server, and returns a client for it.
func newExampleClient() (client *goredis.Client, stop func()) {
	s := startExampleServer()
	client = goredis.NewClient(&goredis.Options{Addr: s.Addr()})
	return client, func() {
		client.Close()
		s.Close()
	}
}

// Open a backend, make one session for the process, and run a function under a lock.
func Example() {
	s := startExampleServer() // stands in for your Redis server
	defer s.Close()

	ctx := context.Background()
	b, err := redis.Open(ctx, nil, "redis://"+s.Addr())
	if err != nil {
		fmt.Println(err)
		return
	}
	defer b.Close(ctx)

	locks, err := mutex.NewSession(b, nil)
	if err != nil {
		fmt.Println(err)
		return
	}
	defer locks.Close(ctx)

	// The function's ctx ends if the lock is lost.
	err = locks.Mutex("report").Do(ctx, func(ctx context.Context) error {
		fmt.Println("one process at a time")
		return nil
	})
	if err != nil {
		fmt.Println(err)
	}
	// Output: one process at a time
}

// Any go-redis client will do. Most programs pass the Backend to package mutex. Call its methods
// directly, as here, only to build something else on it.
func ExampleNew() {
	client, stop := newExampleClient()
	defer stop()

	ctx := context.Background()
	b, err := redis.New(client, nil)
	if err != nil {
		fmt.Println(err)
		return
	}
	defer b.Close(ctx)

	first := backend.Lease{Key: "orders/42", Owner: "a random string", TTL: 10 * time.Second, Start: time.Now()}
	held, err := b.Acquire(ctx, first)
	fmt.Println(err, held.Token > 0)

	second := backend.Lease{Key: "orders/42", Owner: "another one", TTL: 10 * time.Second, Start: time.Now()}
	_, err = b.Acquire(ctx, second)
	fmt.Println(errors.Is(err, backend.ErrHeld))

	fmt.Println(b.Renew(ctx, held))
	fmt.Println(b.Release(ctx, held))
	// Output:
	// <nil> true
	// true
	// <nil>
	// <nil>
}

// Use Plain if the server forbids scripts. It stores only the lock, as the Redis documentation
// describes. Tokens have to come from elsewhere: here from NewTokens, which can use transactions
// instead of scripts.
func ExampleNew_plain() {
	client, stop := newExampleClient()
	defer stop()
	ctx := context.Background()
	plain, err := redis.New(client, &redis.Options{Plain: true})
	if err != nil {
		fmt.Println(err)
		return
	}
	defer plain.Close(ctx)
	tokens, err := redis.NewTokens(client)
	if err != nil {
		fmt.Println(err)
		return
	}
	b := backend.Wrap(plain, fencing.Middleware(tokens))

	held, err := b.Acquire(ctx, backend.Lease{Key: "orders/42", Owner: "a random string", TTL: 10 * time.Second, Start: time.Now()})
	fmt.Println(err, held.Token > 0)
	fmt.Println(client.Get(ctx, "orders/42").Val())
	fmt.Println(b.Release(ctx, held))
	// Output:
	// <nil> true
	// a random string
	// <nil>
}

func ExampleOpen() {
	s := startExampleServer()
	defer s.Close()

	ctx := context.Background()
	b, err := redis.Open(ctx, &redis.Options{MaxTTL: time.Minute}, "redis://"+s.Addr()+"/0")
	if err != nil {
		fmt.Println(err)
		return
	}
	defer b.Close(ctx)

	held, err := b.Acquire(ctx, backend.Lease{Key: "k", Owner: "a random string", TTL: time.Minute, Start: time.Now()})
	fmt.Println(err, b.Release(ctx, held))

	_, err = redis.Open(ctx, nil, "redis://:secret@host:port")
	fmt.Println(err)
	// Output:
	// <nil> <nil>
	// invalid urls[0]: it is not the URL of one server (several have an argument each; special characters of a password are written %XX)
}

func ExampleNewQuorum() {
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

	held, err := q.Acquire(ctx, backend.Lease{Key: "k", Owner: "a random string", TTL: 10 * time.Second, Start: time.Now()})
	fmt.Println(err, q.Release(ctx, held))
	// Output: <nil> <nil>
}

// Wait may return only a hint, so the caller still has to call Acquire.
func ExampleBackend_Wait() {
	client, stop := newExampleClient()
	defer stop()

	ctx := context.Background()
	b, err := redis.New(client, nil)
	if err != nil {
		fmt.Println(err)
		return
	}
	defer b.Close(ctx)
	held, err := b.Acquire(ctx, backend.Lease{Key: "k", Owner: "a random string", TTL: 10 * time.Second, Start: time.Now()})
	if err != nil {
		fmt.Println(err)
		return
	}
	go b.Release(ctx, held)

	for i := 1; ; i++ {
		next := backend.Lease{Key: "k", Owner: fmt.Sprint("a new one for each attempt: ", i), TTL: 10 * time.Second, Start: time.Now()}
		if _, err := b.Wait(ctx, next); err != nil {
			fmt.Println(err)
			return
		}
		got, err := b.Acquire(ctx, next)
		if !errors.Is(err, backend.ErrHeld) {
			fmt.Println(err, got.Token > held.Token)
			return
		}
	}
	// Output: <nil> true
}
