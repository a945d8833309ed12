package mutex_test

import (
	"context"
	"errors"
	"fmt"

	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/mutex"
)

// Two groups can name the same keys in any order.
func ExampleSession_All() {
	ctx := context.Background()
	locks, _ := mutex.NewSession(memory.New(nil), nil)
	count := 0
	done := make(chan error)
	for _, keys := range [][]string{{"ann", "bob"}, {"bob", "ann"}} {
		go func() {
			done <- locks.All(keys...).Do(ctx, func(context.Context, *mutex.Holds) error {
				count++
				return nil
			})
		}()
	}
	fmt.Println(<-done, <-done, count)
	// Output: <nil> <nil> 2
}

// A transfer locks both accounts.
func ExampleGroup_Do() {
	locks, _ := mutex.NewSession(memory.New(nil), nil)
	balance := map[string]int{"ann": 100, "bob": 20}

	err := locks.All("ann", "bob").Do(context.Background(), func(ctx context.Context, hs *mutex.Holds) error {
		balance["ann"] -= 30
		balance["bob"] += 30
		return ctx.Err() // not nil if one of the locks was lost
	})
	fmt.Println(balance, err)
	// Output: map[ann:70 bob:50] <nil>
}

func ExampleGroup_Hold() {
	ctx := context.Background()
	locks, _ := mutex.NewSession(memory.New(nil), nil)
	both, err := locks.All("ann", "bob").Hold(ctx)
	if err != nil {
		fmt.Println(err)
		return
	}
	defer both.Unlock(ctx)
	fmt.Println("both are locked")
	// Output: both are locked
}

func ExampleGroup_TryHold() {
	ctx := context.Background()
	locks, _ := mutex.NewSession(memory.New(nil), nil)
	_ = locks.Mutex("bob").Lock(ctx)

	_, err := locks.All("ann", "bob").TryHold(ctx)
	fmt.Println(err)
	fmt.Println(locks.Mutex("ann").TryLock(ctx)) // TryHold has released "ann" again
	// Output:
	// lock "bob": held by another
	// <nil>
}

func ExampleHolds_Token() {
	ctx := context.Background()
	locks, _ := mutex.NewSession(memory.New(nil), nil)
	both, _ := locks.All("ann", "bob").Hold(ctx)
	fmt.Println(both.Token("ann"), both.Token("bob"))
	// Output: 1 2
}

func ExampleHolds_Context() {
	locks, _ := mutex.NewSession(memory.New(nil), nil)
	both, _ := locks.All("ann", "bob").Hold(context.Background())
	ctx, cancel := both.Context(context.Background())
	defer cancel()
	_ = locks.Close(context.Background()) // all locks are lost
	<-ctx.Done()
	fmt.Println(errors.Is(context.Cause(ctx), mutex.ErrLost))
	// Output: true
}

func ExampleHolds_Lost() {
	locks, _ := mutex.NewSession(memory.New(nil), nil)
	both, _ := locks.All("ann", "bob").Hold(context.Background())
	_ = locks.Close(context.Background())
	<-both.Lost()
	fmt.Println("lost")
	// Output: lost
}

func ExampleHolds_Err() {
	locks, _ := mutex.NewSession(memory.New(nil), nil)
	both, _ := locks.All("ann", "bob").Hold(context.Background())
	fmt.Println(both.Err())
	_ = locks.Close(context.Background())
	fmt.Println(errors.Is(both.Err(), mutex.ErrLost))
	// Output:
	// <nil>
	// true
}

func ExampleHolds_Unlock() {
	ctx := context.Background()
	locks, _ := mutex.NewSession(memory.New(nil), nil)
	both, _ := locks.All("ann", "bob").Hold(ctx)
	fmt.Println(both.Unlock(ctx))
	fmt.Println(locks.Mutex("ann").TryLock(ctx))
	// Output:
	// <nil>
	// <nil>
}
