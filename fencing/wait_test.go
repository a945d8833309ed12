package fencing_test

import (
	"context"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/fencing"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
)

func TestLayerOffersWaitOnlyIfTheBackendDoes(t *testing.T) {
	fence := fencing.Middleware(fencing.NewCounter(0))
	if _, ok := backend.As[backend.Waiter](fence(newTokenlessBackend())); ok {
		t.Error("a Waiter over a backend that has none")
	}
	for _, b := range []backend.Backend{newTokenlessWaiter(), memory.New(nil), backend.Wrap(memory.New(nil), unlimitedRetries())} {
		if _, ok := backend.As[backend.Waiter](fence(b)); !ok {
			t.Error("no Waiter over a backend that has one")
		}
	}
}

// Wait need not say when it granted the lease. The term then counts from the call.
func TestGrantWithoutAStartCountsFromTheCall(t *testing.T) {
	store := memory.New(nil)
	vague := backendtest.WithWait(store, func(ctx context.Context, want backend.Lease) (backend.Lease, error) {
		got, err := store.Acquire(ctx, want)
		got.Start = time.Time{}
		return got, err
	})
	b := fencing.Middleware(fencing.NewCounter(0))(vague)
	w, _ := backend.As[backend.Waiter](b)
	asked := newLease("a")
	if got, err := w.Wait(t.Context(), asked); err != nil || got.Token != 1 || !got.Start.Equal(asked.Start) {
		t.Errorf("Wait: token %d from %v, %v; want 1 from %v", got.Token, got.Start, err, asked.Start)
	}
}

func TestAHintHasNoToken(t *testing.T) {
	hinting := backendtest.WithWait(memory.New(nil), func(context.Context, backend.Lease) (backend.Lease, error) {
		return backend.Lease{Ticket: "7", Token: 5}, nil
	})
	b := fencing.Middleware(fencing.NewCounter(0))(hinting)
	w, _ := backend.As[backend.Waiter](b)
	got, err := w.Wait(t.Context(), newLease("a"))
	if err != nil || got.TTL != 0 || got.Token != 0 || got.Ticket != "7" || fencing.Remembered(b) != 0 {
		t.Errorf("Wait: term %v, token %d, ticket %q, %v; want a hint with the ticket alone", got.TTL, got.Token, got.Ticket, err)
	}
}
