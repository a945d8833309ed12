package main

import (
	"context"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// lateStartBackend plants a mistake that the harness must find: the validity of a lock that was
// passed to a waiter counts from the arrival of the message, however late that is.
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
