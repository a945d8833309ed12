package selftest_test

import (
	"context"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// historyFaults are bugs that show only when the history of many calls is checked as a whole.
var historyFaults = []plantedFault{
	{fault: "a grant to two in one of two", id: "history/orders", plant: func(f *faultyBackend) {
		f.onRefusal(func(_ context.Context, want backend.Lease, err error) (backend.Lease, error) {
			if f.isNthCall(2) {
				return f.fakeGrant(want)
			}
			return backend.Lease{}, err
		})
	}},
	{fault: "a Renew that is believed after the end", id: "history/orders", plant: func(f *faultyBackend) {
		f.onRenewLost(func(context.Context, backend.Lease, error) error { return nil })
	}},
	{fault: "a token for each repeat", id: "history/orders", plant: func(f *faultyBackend) {
		f.onRepeatedAcquire(func(ctx context.Context, want, holder backend.Lease) (backend.Lease, error) {
			want.Token = max(want.Token, holder.Token+1)
			return f.Backend.Acquire(ctx, want)
		})
	}},
	{fault: "an end a little before the end", id: "history/lapses", plant: func(f *faultyBackend) {
		f.rewriteStoredTTL(func(ttl time.Duration) time.Duration { return ttl * 9 / 10 })
		renew := f.renew
		// Shorten renewals too, since a renewal for the full TTL would hide the fault.
		f.renew = func(ctx context.Context, held backend.Lease) error {
			held.TTL = held.TTL * 9 / 10
			return renew(ctx, held)
		}
	}},
	{fault: "a Renew that is believed after the end", id: "history/lapses", plant: func(f *faultyBackend) {
		f.onRenewLost(func(context.Context, backend.Lease, error) error { return nil })
	}},
	{fault: "a grant to two in one of a hundred", id: "history/long", plant: func(f *faultyBackend) {
		f.onRefusal(func(_ context.Context, want backend.Lease, err error) (backend.Lease, error) {
			if f.isNthCall(100) {
				return f.fakeGrant(want)
			}
			return backend.Lease{}, err
		})
	}},
}
