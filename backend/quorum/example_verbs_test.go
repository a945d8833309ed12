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

func ExampleNew() {
	_, err := quorum.New(nil, nil)
	fmt.Println(err)
	node := memory.New(nil)
	_, err = quorum.New([]backend.Backend{node, memory.New(nil), node}, nil)
	fmt.Println(err)
	// Output:
	// invalid nodes: it has no node
	// invalid nodes: it has one node twice, at 0 and 2
}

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

func ExampleBackend_Acquire() {
	ctx, q := context.Background(), newThreeNodeQuorum()
	defer q.Close(ctx)
	held, err := q.Acquire(ctx, newReportLease("a"))
	fmt.Println(held.Token, err)
	_, err = q.Acquire(ctx, newReportLease("b"))
	fmt.Println(errors.Is(err, backend.ErrHeld))
	// Output:
	// 1 <nil>
	// true
}

func ExampleBackend_Renew() {
	ctx, q := context.Background(), newThreeNodeQuorum()
	defer q.Close(ctx)
	held, err := q.Acquire(ctx, newReportLease("a"))
	if err != nil {
		panic(err)
	}
	held.Start = time.Now() // the new term counts from now
	fmt.Println(q.Renew(ctx, held))
	fmt.Println(errors.Is(q.Renew(ctx, newReportLease("b")), backend.ErrLost))
	// Output:
	// <nil>
	// true
}

func ExampleBackend_Release() {
	ctx, q := context.Background(), newThreeNodeQuorum()
	defer q.Close(ctx)
	held, err := q.Acquire(ctx, newReportLease("a"))
	if err != nil {
		panic(err)
	}
	fmt.Println(q.Release(ctx, held))
	fmt.Println(q.Release(ctx, held)) // a repeated call, as after a lost reply
	// Output:
	// <nil>
	// <nil>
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

// Close waits for the requests that are still running after their calls have returned.
func ExampleBackend_Close() {
	ctx, q := context.Background(), newThreeNodeQuorum()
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

// A node that restarted is healthy, but quarantined.
func ExampleUncountedError() {
	err := error(&quorum.UncountedError{Reason: quorum.Recovering, Left: 12 * time.Second})
	fmt.Println(err)
	var quarantined *quorum.UncountedError
	fmt.Println(errors.As(err, &quarantined), quarantined.ErrorType())
	// Output:
	// quarantined for another 12s: it may have forgotten locks
	// true recovering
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

func ExampleBackend_Inspect() {
	ctx, q := context.Background(), newThreeNodeQuorum()
	defer q.Close(ctx)
	if _, err := q.Acquire(ctx, newReportLease("a")); err != nil {
		panic(err)
	}
	seen, err := q.Inspect(ctx, "report")
	fmt.Println(seen.Held, seen.Token, err)
	// Output: true 1 <nil>
}

func ExampleBackend_Describe() {
	ctx, q := context.Background(), newThreeNodeQuorum()
	defer q.Close(ctx)
	held, err := q.Acquire(ctx, newReportLease("a"))
	if err != nil {
		panic(err)
	}
	if err := q.Describe(ctx, held, backend.Holder{Label: "nightly"}); err != nil {
		panic(err)
	}
	seen, err := q.Inspect(ctx, "report")
	if err != nil {
		panic(err)
	}
	fmt.Println(seen.Holder.Label)
	// Output: nightly
}

func ExampleBackend_Revoke() {
	ctx, q := context.Background(), newThreeNodeQuorum()
	defer q.Close(ctx)
	held, err := q.Acquire(ctx, newReportLease("a"))
	if err != nil {
		panic(err)
	}
	left, err := q.Revoke(ctx, "report", held.Token)
	fmt.Println(left.Round(time.Second), err)
	fmt.Println(errors.Is(q.Renew(ctx, held), backend.ErrLost))
	// Output:
	// 10s <nil>
	// true
}

func ExampleBackend_Transfer() {
	ctx, q := context.Background(), newThreeNodeQuorum()
	defer q.Close(ctx)
	held, err := q.Acquire(ctx, newReportLease("a"))
	if err != nil {
		panic(err)
	}
	next, err := q.Transfer(ctx, held, newReportLease("b"))
	fmt.Println(next.Token, err)
	// Output: 2 <nil>
}

func ExampleBackend_Park() {
	ctx, q := context.Background(), newThreeNodeQuorum()
	defer q.Close(ctx)
	held, err := q.Acquire(ctx, newReportLease("a"))
	if err != nil {
		panic(err)
	}
	fmt.Println(q.Park(ctx, held, 12*time.Hour, backend.Holder{Label: "nightly"}))
	seen, err := q.Inspect(ctx, "report")
	if err != nil {
		panic(err)
	}
	fmt.Println(seen.Parked, seen.Left.Round(time.Hour), seen.Holder.Label)
	// Output:
	// <nil>
	// true 12h0m0s nightly
}

func ExampleBackend_List() {
	ctx, q := context.Background(), newThreeNodeQuorum()
	defer q.Close(ctx)
	if _, err := q.Acquire(ctx, newReportLease("a")); err != nil {
		panic(err)
	}
	all, err := q.List(ctx, "rep")
	for _, l := range all {
		fmt.Println(l.Key, l.Held)
	}
	fmt.Println(err)
	// Output:
	// report true
	// <nil>
}

func ExampleBackend_AcquireBatch() {
	ctx, q := context.Background(), newThreeNodeQuorum()
	defer q.Close(ctx)
	if _, err := q.Acquire(ctx, newReportLease("a")); err != nil {
		panic(err)
	}
	results, err := q.AcquireBatch(ctx, []backend.Lease{newReportLease("b"), {Key: "invoice", Owner: "c", TTL: 10 * time.Second}})
	if err != nil {
		panic(err)
	}
	fmt.Println(errors.Is(results[0].Err, backend.ErrHeld))
	fmt.Println(results[1].Lease.Key, results[1].Err)
	// Output:
	// true
	// invoice <nil>
}

func ExampleBackend_Probe() {
	ctx, q := context.Background(), newThreeNodeQuorum()
	defer q.Close(ctx)
	if _, err := q.Acquire(ctx, newReportLease("a")); err != nil {
		panic(err)
	}
	stamps, err := q.Probe(ctx, []string{"report", "invoice"})
	fmt.Println(stamps[0] == 0, stamps[1] == 0, err)
	// Output: false true <nil>
}
