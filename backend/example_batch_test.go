package backend_test

import (
	"context"
	"fmt"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/mutex"
)

// printingLayer is a layer that prints the requests for locks, and passes batches on.
type printingLayer struct {
	backend.Backend
	below *backend.Stack // gives access to the wrapped Backend's optional methods
}

func newPrintingLayer(b backend.Backend) *printingLayer { return &printingLayer{b, backend.Resolve(b)} }

func (p *printingLayer) Unwrap() backend.Backend { return p.Backend }

func (p *printingLayer) Acquire(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	fmt.Println("one key")
	return p.Backend.Acquire(ctx, want)
}

func (p *printingLayer) Batches(self backend.Backend) bool { return self == p && p.below.CanBatch() }

func (p *printingLayer) AcquireBatch(ctx context.Context, wants []backend.Lease) ([]backend.Result, error) {
	fmt.Println(len(wants), "keys")
	return p.below.AcquireBatch(ctx, wants)
}

func (p *printingLayer) Probe(ctx context.Context, keys []string) ([]backend.Stamp, error) {
	return p.below.Probe(ctx, keys)
}

// A layer that is written by hand has to offer batches itself. Without its last three methods, this
// one would print "one key" three times.
func ExampleBatcher() {
	s, err := mutex.NewSession(newPrintingLayer(memory.New(nil)), nil)
	if err != nil {
		panic(err)
	}
	fmt.Println(s.All("a", "b", "c").Do(context.Background(), func(context.Context, *mutex.Holds) error { return nil }))
	// Output:
	// 3 keys
	// <nil>
}
