package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync/atomic"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
)

// loseFirstReply stands in for a bad network. The store grants the first lock, but its reply is
// lost. Without the retry layer, that Lock would fail.
func loseFirstReply(out io.Writer) backend.Middleware {
	var lost atomic.Bool
	return backend.NewLayer(backend.Hooks{
		Around: func(ctx context.Context, c backend.Call) (backend.Reply, error) {
			reply, err := c.Next(ctx)
			granted := c.Op == backend.OpAcquire && !c.Wait && err == nil
			if granted && lost.CompareAndSwap(false, true) {
				fmt.Fprintln(out, "   network: loses the store's first reply")
				return backend.Reply{}, errors.New("the reply was lost")
			}
			return reply, err
		},
	})
}

// tokenlessBackend stands in for a backend without tokens, such as Redis with Options.Plain. It
// keeps its locks in memory, and drops their tokens.
type tokenlessBackend struct{ store *memory.Backend }

func newTokenless() backend.Backend { return tokenlessBackend{memory.New(nil)} }

func (b tokenlessBackend) Acquire(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	got, err := b.store.Acquire(ctx, want)
	got.Token, got.First = 0, 0
	return got, err
}

func (b tokenlessBackend) Renew(ctx context.Context, held backend.Lease) error {
	return b.store.Renew(ctx, held)
}

func (b tokenlessBackend) Release(ctx context.Context, held backend.Lease) error {
	return b.store.Release(ctx, held)
}
