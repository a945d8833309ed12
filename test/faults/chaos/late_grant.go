package main

import (
	"context"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// lateStartBackend has a deliberate bug that the harness must detect. When a waiter is granted a
// lock, it starts the lease when the grant message arrives, however long the message was delayed.
type lateStartBackend struct {
	backend.Backend
	waiter backend.Waiter
}

func plantLateStart(b backend.Backend) backend.Backend {
	waiter, ok := backend.As[backend.Waiter](b)
	if !ok {
		return b
	}
	return &lateStartBackend{b, waiter}
}

func (h *lateStartBackend) Unwrap() backend.Backend { return h.Backend }

func (h *lateStartBackend) Wait(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	got, err := h.waiter.Wait(ctx, want)
	got.Start = time.Now()
	return got, err
}
