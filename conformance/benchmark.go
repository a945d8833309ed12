package conformance

import (
	"context"
	"crypto/rand"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// Benchmark measures what a caller waits for, as sub-benchmarks:
//
//   - cycle: Acquire and Release of a key that nobody else wants
//   - parallel: the same by many goroutines, each with a key of its own
//   - renew: Renew by the holder
//   - refusal: Acquire of a key that another holds
//   - hand-over: a key goes from one waiter to the next, if there is a Waiter
//
// It uses New and Peer of the harness.
func Benchmark(b *testing.B, h Harness) {
	b.Run("cycle", func(b *testing.B) {
		c := h.New(b)
		key := benchKey()
		b.ReportAllocs()
		for b.Loop() {
			benchCycle(b, c, key)
		}
	})
	b.Run("parallel", func(b *testing.B) {
		c := h.New(b)
		b.ReportAllocs()
		b.RunParallel(func(pb *testing.PB) {
			key := benchKey()
			for pb.Next() {
				benchCycle(b, c, key)
			}
		})
	})
	b.Run("renew", func(b *testing.B) { benchRenew(b, h) })
	b.Run("refusal", func(b *testing.B) { benchRefusal(b, h) })
	b.Run("hand-over", func(b *testing.B) { benchHandOver(b, h) })
}

// benchTerm is a TTL that is longer than a benchmark runs.
const benchTerm = 20 * time.Second

func benchKey() string { return "conformance:benchmark:" + rand.Text() }

func benchLease(c backend.Backend, key string) backend.Lease {
	return backend.Lease{Key: key, Owner: rand.Text(), TTL: min(benchTerm, backend.MaxTTLOf(c)), Start: time.Now()}
}

func benchCycle(b *testing.B, c backend.Backend, key string) {
	held, err := c.Acquire(b.Context(), benchLease(c, key))
	if err == nil {
		err = c.Release(b.Context(), held)
	}
	if err != nil {
		b.Error(err)
	}
}

func benchRenew(b *testing.B, h Harness) {
	c := h.New(b)
	held, err := c.Acquire(b.Context(), benchLease(c, benchKey()))
	if err != nil {
		b.Fatal(err)
	}
	b.ReportAllocs()
	for b.Loop() {
		held.Start = time.Now()
		if err := c.Renew(b.Context(), held); err != nil {
			b.Fatal(err)
		}
	}
	if err := c.Release(b.Context(), held); err != nil {
		b.Fatal(err)
	}
}

func benchRefusal(b *testing.B, h Harness) {
	c := h.New(b)
	key := benchKey()
	held, err := c.Acquire(b.Context(), benchLease(c, key))
	if err != nil {
		b.Fatal(err)
	}
	b.ReportAllocs()
	for b.Loop() {
		got, err := c.Acquire(b.Context(), benchLease(c, key))
		switch {
		case err == nil:
			held = got // the previous lease has expired
		case !errors.Is(err, backend.ErrHeld):
			b.Fatal(err)
		}
	}
	if err := c.Release(b.Context(), held); err != nil {
		b.Fatal(err)
	}
}

// benchHandOver makes two callers pass a key back and forth. Each hold counts as one operation.
func benchHandOver(b *testing.B, h Harness) {
	first := h.New(b)
	clients := []backend.Backend{first, first}
	if h.Peer != nil {
		clients[1] = h.Peer(b, first)
	}
	if backend.Resolve(first).Waiter() == nil {
		b.Skip("not measured: the backend has no Waiter")
	}
	key := benchKey()
	turns := make(chan struct{})
	var wg sync.WaitGroup
	for _, c := range clients {
		wg.Go(func() {
			for range turns {
				held, err := benchWait(b.Context(), c, key)
				if err == nil {
					err = c.Release(b.Context(), held)
				}
				if err != nil {
					b.Error(err)
				}
			}
		})
	}
	for b.Loop() {
		turns <- struct{}{}
	}
	close(turns)
	wg.Wait()
}

func benchWait(ctx context.Context, c backend.Backend, key string) (backend.Lease, error) {
	w := backend.Resolve(c).Waiter()
	var ticket string
	for {
		want := benchLease(c, key)
		want.Ticket = ticket
		got, err := w.Wait(ctx, want)
		if err == nil && got.TTL == 0 {
			ticket, want.Ticket, want.Start = got.Ticket, got.Ticket, time.Now()
			got, err = c.Acquire(ctx, want)
		}
		if !errors.Is(err, backend.ErrHeld) {
			return got, err
		}
	}
}
