package selftest_test

import (
	"context"

	"github.com/distmutex/distmutex/backend"
)

var transferFaults = []plantedFault{
	{fault: "a Transfer that leaves the owner as it is", id: "transfer/holder", plant: func(f *faultyBackend) {
		f.transfer = func(ctx context.Context, from, to backend.Lease) (backend.Lease, error) {
			return from, f.Backend.Renew(ctx, from)
		}
	}},
	{fault: "a Transfer with the old token", id: "transfer/holder", plant: func(f *faultyBackend) {
		f.transfer = func(ctx context.Context, from, to backend.Lease) (backend.Lease, error) {
			got, err := f.Backend.Transfer(ctx, from, to)
			got.Token = from.Token
			return got, err
		}
	}},
	{fault: "a Transfer after which the old holder can get the key again", id: "transfer/holder", plant: transfersInTwoSteps},
	{fault: "a Transfer that can be used again", id: "transfer/once", plant: func(f *faultyBackend) {
		f.transfer = func(ctx context.Context, from, to backend.Lease) (backend.Lease, error) {
			_ = f.Backend.Release(ctx, f.latestGrant(from.Key))
			return f.Acquire(ctx, to)
		}
	}},
}

// transfersInTwoSteps makes Transfer release the key and then acquire it.
func transfersInTwoSteps(f *faultyBackend) {
	f.transfer = func(ctx context.Context, from, to backend.Lease) (backend.Lease, error) {
		if err := f.Backend.Release(ctx, from); err != nil {
			return backend.Lease{}, err
		}
		return f.Backend.Acquire(ctx, to)
	}
}
