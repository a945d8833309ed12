package mutex_test

import (
	"context"
	"fmt"

	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/mutex"
)

// At most three callers use a slow service at once, however many processes there are.
func ExampleSession_Semaphore() {
	ctx := context.Background()
	locks, err := mutex.NewSession(memory.New(nil), nil)
	if err != nil {
		fmt.Println(err)
		return
	}
	err = locks.Semaphore("geocoder", 3).Do(ctx, 1, func(ctx context.Context) error {
		fmt.Println("calling")
		return ctx.Err()
	})
	fmt.Println(err)
	// Output:
	// calling
	// <nil>
}

// Each slot stands for one of a resource's eight connections, and a job takes as many slots as it
// needs. A rebuild takes all eight, and a query takes one. For readers and writers, use
// Session.RWMutex.
func ExampleSemaphore_Do() {
	ctx := context.Background()
	locks, err := mutex.NewSession(memory.New(nil), nil)
	if err != nil {
		fmt.Println(err)
		return
	}
	const readers = 8
	catalogue := locks.Semaphore("catalogue", readers)

	text := "old"
	err = catalogue.Do(ctx, readers, func(context.Context) error { text = "new"; return nil })
	if err != nil {
		fmt.Println(err)
		return
	}
	err = catalogue.Do(ctx, 1, func(context.Context) error { fmt.Println(text); return nil })
	if err != nil {
		fmt.Println(err)
		return
	}
	// Output: new
}

func ExampleSemaphore_Inspect() {
	s, err := mutex.NewSession(memory.New(nil), nil)
	if err != nil {
		fmt.Println(err)
		return
	}
	ctx := context.Background()
	pool := s.Semaphore("geocoder", 3)
	hs, err := pool.Acquire(ctx, 2)
	if err != nil {
		fmt.Println(err)
		return
	}
	defer hs.Unlock(ctx)

	seen, err := pool.Inspect(ctx)
	if err != nil {
		fmt.Println(err)
		return
	}
	fmt.Println(len(seen.Held), "in use,", seen.Waiting, "waiting")
	// Output: 2 in use, 0 waiting
}

// Each worker has a number that no other worker has at the same time.
func ExampleHoldsFromContext() {
	s, err := mutex.NewSession(memory.New(nil), nil)
	if err != nil {
		fmt.Println(err)
		return
	}
	err = s.Semaphore("workers", 1).Do(context.Background(), 1, func(ctx context.Context) error {
		fmt.Println("worker", mutex.HoldsFromContext(ctx).Slots()[0])
		return nil
	})
	if err != nil {
		fmt.Println(err)
		return
	}
	// Output: worker 0
}
