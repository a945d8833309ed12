package quorum_test

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/backend/quorum"
)

// newThreeNodeQuorum returns a quorum of three memory backends.
func newThreeNodeQuorum() *quorum.Backend {
	q, err := quorum.New([]backend.Backend{memory.New(nil), memory.New(nil), memory.New(nil)}, nil)
	if err != nil {
		panic(err)
	}
	return q
}

// newReportLease returns a ten-second lease for the key "report".
func newReportLease(owner string) backend.Lease {
	return backend.Lease{Key: "report", Owner: owner, TTL: 10 * time.Second, Start: time.Now()}
}

// Wait returns a hint. The caller still has to acquire, with the same owner and the ticket of the
// hint.
func ExampleBackend_Wait() {
	ctx, q := context.Background(), newThreeNodeQuorum()
	defer q.Close(ctx)
	held, err := q.Acquire(ctx, newReportLease("a"))
	if err != nil {
		panic(err)
	}
	go q.Release(ctx, held)

	ticket := ""
	for i := 1; ; i++ {
		want := newReportLease(fmt.Sprint("a new one for each attempt: ", i))
		want.Ticket = ticket
		hint, err := q.Wait(ctx, want)
		if err != nil {
			fmt.Println(err)
			return
		}
		ticket, want.Ticket, want.Start = hint.Ticket, hint.Ticket, time.Now()
		got, err := q.Acquire(ctx, want)
		if !errors.Is(err, backend.ErrHeld) {
			fmt.Println(err, got.Token > held.Token)
			return
		}
	}
	// Output: <nil> true
}

// A quarantined node stores a lease only if the Acquire is a repair. It returns an UncountedError
// either way, so that its answer does not count toward a majority.
func ExampleIsRepair() {
	ctx, store := context.Background(), memory.New(nil)
	acquire := func(ctx context.Context, want backend.Lease) (backend.Lease, error) {
		if quorum.IsRepair(ctx) {
			if _, err := store.Acquire(ctx, want); err != nil {
				panic(err)
			}
		}
		return backend.Lease{}, &quorum.UncountedError{Reason: quorum.Recovering}
	}
	_, refusal := acquire(ctx, newReportLease("a"))
	seen, err := store.Inspect(ctx, "report")
	if err != nil {
		panic(err)
	}
	fmt.Println(seen.Held, refusal)
	// Output: false quarantined: it may have forgotten locks
}
