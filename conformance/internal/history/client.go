package history

import (
	"context"

	"github.com/distmutex/distmutex/backend"
)

// Client is a client of the store whose calls are recorded.
type Client struct {
	backend.Backend
	name string
	h    *History
}

// Record wraps b in a client that records its calls in h, labelled with name.
func (h *History) Record(name string, b backend.Backend) *Client { return &Client{b, name, h} }

func (r *Client) Unwrap() backend.Backend { return r.Backend }

func (r *Client) Acquire(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	c := r.h.Begin(r.name, "acquire", want)
	got, err := r.Backend.Acquire(ctx, want)
	r.h.End(ctx, c, got, err)
	return got, err
}

func (r *Client) Renew(ctx context.Context, held backend.Lease) error {
	c := r.h.Begin(r.name, "renew", held)
	err := r.Backend.Renew(ctx, held)
	r.h.End(ctx, c, backend.Lease{}, err)
	return err
}

func (r *Client) Release(ctx context.Context, held backend.Lease) error {
	c := r.h.Begin(r.name, "release", held)
	err := r.Backend.Release(ctx, held)
	r.h.End(ctx, c, backend.Lease{}, err)
	return err
}

// RecordWaits returns the client's Waiter w, with its calls recorded too.
func (r *Client) RecordWaits(w backend.Waiter) backend.Waiter { return recordedWaiter{r, w} }

// recordedWaiter is the Waiter of a recorded client.
type recordedWaiter struct {
	*Client
	waiter backend.Waiter
}

func (r recordedWaiter) Wait(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	c := r.h.Begin(r.name, "wait", want)
	got, err := r.waiter.Wait(ctx, want)
	r.h.End(ctx, c, got, err)
	if err == nil && got.TTL > 0 && got.Start.IsZero() {
		got.Start = want.Start // a grant may omit Start; a session then uses want's
	}
	return got, err
}
