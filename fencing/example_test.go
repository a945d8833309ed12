package fencing_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/fencing"
)

// Do checks the token and writes in one step, so no later holder can write in between.
func ExampleGate_Do() {
	var (
		gate    fencing.Gate
		balance int
	)
	deposit := func(token fencing.Token, amount int) error {
		return gate.Do(token, func() error { balance += amount; return nil })
	}
	fmt.Println(deposit(33, 100))
	fmt.Println(deposit(34, 20))
	fmt.Println(deposit(33, 100)) // the first holder wakes up too late
	fmt.Println(balance)
	// Output:
	// <nil>
	// <nil>
	// stale token: 33 came after 34
	// 120
}

// Code that must not run without fencing checks for a token first.
func ExampleFromContext() {
	write := func(ctx context.Context) error {
		token, ok := fencing.FromContext(ctx)
		if !ok {
			return errors.New("write outside of a lock")
		}
		fmt.Println("write with token", token)
		return nil
	}
	fmt.Println(write(context.Background()))
	fmt.Println(write(fencing.NewContext(context.Background(), 34)))
	// Output:
	// write outside of a lock
	// write with token 34
	// <nil>
}

// newUnfencedBackend returns a backend that has no tokens of its own.
func newUnfencedBackend() backend.Backend { return newTokenlessBackend() }

func ExampleMiddleware() {
	ctx := context.Background()
	b := backend.Wrap(newUnfencedBackend(), fencing.Middleware(fencing.NewCounter(0)))
	for _, owner := range []string{"anna", "bert"} {
		held, err := b.Acquire(ctx, backend.Lease{Key: "report", Owner: owner, TTL: time.Minute})
		fmt.Println(owner, held.Token, err)
		// Repeat the call, as after a lost reply.
		again, err := b.Acquire(ctx, backend.Lease{Key: "report", Owner: owner, TTL: time.Minute})
		fmt.Println(owner, again.Token, err)
		if err := b.Release(ctx, held); err != nil {
			log.Fatal(err)
		}
	}
	// Output:
	// anna 1 <nil>
	// anna 1 <nil>
	// bert 2 <nil>
	// bert 2 <nil>
}
