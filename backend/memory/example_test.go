package memory_test

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
)

// newReportLease returns a request for the key "report" with a TTL of half a minute.
func newReportLease(owner string) backend.Lease {
	return backend.Lease{Key: "report", Owner: owner, TTL: 30 * time.Second, Start: time.Now()}
}

func ExampleNew() {
	b := memory.New(&memory.Options{After: 1000}) // the options may also be nil
	held, err := b.Acquire(context.Background(), newReportLease("anna"))
	fmt.Println(held.Token, err)
	// Output: 1001 <nil>
}

func ExampleBackend_Acquire() {
	ctx, b := context.Background(), memory.New(nil)
	held, err := b.Acquire(ctx, newReportLease("anna"))
	fmt.Println(held.Token, held.TTL, err)

	_, err = b.Acquire(ctx, newReportLease("bert"))
	fmt.Println(err, errors.Is(err, backend.ErrHeld))

	held, err = b.Acquire(ctx, newReportLease("anna")) // a retry, as after a lost reply
	fmt.Println(held.Token, err)
	// Output:
	// 1 30s <nil>
	// acquire "report": held by another true
	// 1 <nil>
}

func ExampleBackend_Release() {
	ctx, b := context.Background(), memory.New(nil)
	held, err := b.Acquire(ctx, newReportLease("anna"))
	if err != nil {
		panic(err)
	}
	fmt.Println(b.Release(ctx, held))
	fmt.Println(b.Release(ctx, held)) // repeated within the term

	next, err := b.Acquire(ctx, newReportLease("bert"))
	if err != nil {
		panic(err)
	}
	fmt.Println(next.Token, b.Release(ctx, held))
	// Output:
	// <nil>
	// <nil>
	// 2 release "report": lease lost
}
