package redislock_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/adapters/redislock"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/mutex"
)

func Example() {
	server, err := miniredis.Run() // in place of your Redis
	if err != nil {
		log.Fatal(err)
	}
	defer server.Close()
	client := redis.NewClient(&redis.Options{Addr: server.Addr()})
	defer client.Close()

	ctx := context.Background()
	locker := redislock.New(client)
	lock, err := locker.Obtain(ctx, "order-17", time.Minute, nil)
	if err != nil {
		log.Fatal(err)
	}

	twice := redislock.LimitRetry(redislock.LinearBackoff(10*time.Millisecond), 2)
	_, err = locker.Obtain(ctx, "order-17", time.Minute, &redislock.Options{RetryStrategy: twice})
	fmt.Println(err)

	fmt.Println(lock.Refresh(ctx, time.Hour, nil))
	fmt.Println(lock.TTL(ctx))
	fmt.Println(lock.Release(ctx))
	// Output:
	// redislock: not obtained
	// <nil>
	// 1h0m0s <nil>
	// <nil>
}

func ExampleOn() {
	ctx := context.Background()
	locks, err := mutex.NewSession(memory.New(nil), nil) // or any other store
	if err != nil {
		log.Fatal(err)
	}
	defer locks.Close(ctx)

	locker := redislock.On(locks)
	lock, err := locker.ObtainMulti(ctx, []string{"account-1", "account-2"}, time.Minute, nil)
	if err != nil {
		log.Fatal(err)
	}
	defer lock.Release(ctx)
	fmt.Println("fenced:", lock.FencingToken("account-2") > 0)

	_, err = locker.Obtain(ctx, "account-1", time.Minute, &redislock.Options{Token: lock.Token()})
	fmt.Println("a take-over needs New:", errors.Is(err, errors.ErrUnsupported))
	// Output:
	// fenced: true
	// a take-over needs New: true
}

func ExampleRenewing() {
	ctx := context.Background()
	locks, err := mutex.NewSession(memory.New(nil), nil) // or any other store
	if err != nil {
		log.Fatal(err)
	}
	defer locks.Close(ctx)

	waiting, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	lock, err := redislock.Renewing(locks).Obtain(waiting, "order-17", time.Millisecond, nil)
	if err != nil {
		log.Fatal(err)
	}
	time.Sleep(10 * time.Millisecond) // work that outlasts the TTL
	fmt.Println(lock.Release(ctx))
	// Output: <nil>
}

func ExampleLock_Context() {
	ctx := context.Background()
	locks, err := mutex.NewSession(memory.New(nil), nil) // or any other store
	if err != nil {
		log.Fatal(err)
	}
	defer locks.Close(ctx)

	waiting, stop := context.WithTimeout(ctx, time.Minute)
	defer stop()
	lock, err := redislock.On(locks).Obtain(waiting, "order-17", 10*time.Millisecond, nil)
	if err != nil {
		log.Fatal(err)
	}
	defer lock.Release(ctx)

	held, cancel := lock.Context(ctx)
	defer cancel()
	<-held.Done() // work that outlasts the lock
	fmt.Println("lost:", errors.Is(context.Cause(held), mutex.ErrLost))
	// Output: lost: true
}
