package conformance_test

import (
	"context"
	"fmt"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/conformance"
)

// tenant is a handwritten layer that has only Acquire, Renew, Release and Unwrap.
type tenant struct{ inner backend.Backend }

func (t tenant) Unwrap() backend.Backend { return t.inner }

func (t tenant) Acquire(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	got, err := t.inner.Acquire(ctx, inTenant(want))
	got.Key = want.Key
	return got, err
}

func (t tenant) Renew(ctx context.Context, held backend.Lease) error {
	return t.inner.Renew(ctx, inTenant(held))
}

func (t tenant) Release(ctx context.Context, held backend.Lease) error {
	return t.inner.Release(ctx, inTenant(held))
}

func inTenant(l backend.Lease) backend.Lease {
	l.Key = "acme/" + l.Key
	return l
}

func ExampleCheckLayer() {
	faults := conformance.CheckLayer(func(b backend.Backend) backend.Backend { return tenant{b} })
	fmt.Println(faults[0])
	fmt.Println(faults[1])
	fmt.Println(conformance.CheckLayer(backend.Prefix("acme/")))
	// Output:
	// Wait is wrong: it locks ["conformance/a"] where Acquire locks "acme/conformance/a", so two may hold the lock
	// Probe is missing: large semaphores need a request for each slot
	// []
}
