package redsync_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/adapters/redsync"
	"github.com/distmutex/distmutex/adapters/redsync/redis/goredis/v9"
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

	rs := redsync.New(goredis.NewPool(client))
	m := rs.NewMutex("order-17", redsync.WithExpiry(time.Hour))
	if err := m.Lock(); err != nil {
		log.Fatal(err)
	}
	_, taken := errors.AsType[*redsync.ErrTaken](m.TryLock())
	fmt.Println("taken:", taken)
	fmt.Println(m.Extend())

	// Any process that knows the value can unlock.
	fmt.Println(rs.NewMutex("order-17", redsync.WithValue(m.Value())).Unlock())
	// Output:
	// taken: true
	// true <nil>
	// true <nil>
}

func ExampleOn() {
	ctx := context.Background()
	locks, err := mutex.NewSession(memory.New(nil), nil) // or any other store
	if err != nil {
		log.Fatal(err)
	}
	defer locks.Close(ctx)

	m := redsync.On(locks).NewMutex("order-17")
	if err := m.LockContext(ctx); err != nil {
		log.Fatal(err)
	}
	defer m.UnlockContext(ctx)
	fmt.Println("fenced:", m.FencingToken() > 0)
	// Output: fenced: true
}

func ExampleRenewing() {
	ctx := context.Background()
	locks, err := mutex.NewSession(memory.New(nil), nil) // or any other store
	if err != nil {
		log.Fatal(err)
	}
	defer locks.Close(ctx)

	m := redsync.Renewing(locks).NewMutex("order-17", redsync.WithExpiry(time.Millisecond))
	if err := m.LockContext(ctx); err != nil {
		log.Fatal(err)
	}
	time.Sleep(10 * time.Millisecond) // work that outlasts the expiry
	fmt.Println(m.UnlockContext(ctx))
	// Output: true <nil>
}

func ExampleMutex_Context() {
	ctx := context.Background()
	locks, err := mutex.NewSession(memory.New(nil), nil) // or any other store
	if err != nil {
		log.Fatal(err)
	}
	defer locks.Close(ctx)

	m := redsync.On(locks).NewMutex("order-17", redsync.WithExpiry(10*time.Millisecond))
	if err := m.LockContext(ctx); err != nil {
		log.Fatal(err)
	}
	defer m.UnlockContext(ctx)

	held, cancel := m.Context(ctx)
	defer cancel()
	<-held.Done() // work that outlasts the lock
	fmt.Println("lost:", errors.Is(context.Cause(held), mutex.ErrLost))
	// Output: lost: true
}
