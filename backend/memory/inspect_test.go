package memory_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
)

func ExampleBackend_Inspect() {
	ctx, b := context.Background(), memory.New(nil)
	if _, err := b.Acquire(ctx, newReportLease("anna")); err != nil {
		log.Fatal(err)
	}
	seen, err := b.Inspect(ctx, "report")
	fmt.Println(seen.Held, seen.Token, err)
	// Output: true 1 <nil>
}

func ExampleBackend_Describe() {
	ctx, b := context.Background(), memory.New(nil)
	held, err := b.Acquire(ctx, newReportLease("anna"))
	if err != nil {
		log.Fatal(err)
	}
	if err := b.Describe(ctx, held, backend.Holder{Label: "nightly report"}); err != nil {
		log.Fatal(err)
	}
	seen, err := b.Inspect(ctx, "report")
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(seen.Holder.Label)
	// Output: nightly report
}

func TestInspectSeesHolderAndQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := memory.New(nil)
		inspect := func(want backend.Inspection) {
			t.Helper()
			seen, err := b.Inspect(t.Context(), "k")
			by := seen.Holder
			seen.Holder = want.Holder
			if err != nil || seen != want || (by == nil) != (want.Holder == nil) || by != nil && *by != *want.Holder {
				t.Errorf("got %+v by %+v, %v; want %+v by %+v", seen, by, err, want, want.Holder)
			}
		}
		inspect(backend.Inspection{})
		a := mustAcquire(t, b, newLease("k", "a"))
		who := backend.Holder{Host: "a"}
		if err := b.Describe(t.Context(), a, who); err != nil {
			t.Fatal(err)
		}
		granted := make(chan backend.Lease)
		go func() {
			got, err := b.Wait(t.Context(), newLease("k", "b"))
			if err != nil {
				t.Error(err)
			}
			granted <- got
		}()
		time.Sleep(testTTL / 4)
		inspect(backend.Inspection{Held: true, Token: 1, Left: testTTL * 3 / 4, Waiting: 1, Holder: &who})

		if err := b.Release(t.Context(), a); err != nil {
			t.Fatal(err)
		}
		next := <-granted
		// The previous holder's description is gone.
		inspect(backend.Inspection{Held: true, Token: 2, Left: testTTL})
		if err := b.Describe(t.Context(), a, who); !errors.Is(err, backend.ErrLost) {
			t.Errorf("Describe by the one before: %v, want ErrLost", err)
		}
		if err := b.Release(t.Context(), next); err != nil {
			t.Fatal(err)
		}
		inspect(backend.Inspection{})
	})
}
