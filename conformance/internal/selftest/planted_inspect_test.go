package selftest_test

import (
	"context"
	"time"

	"github.com/distmutex/distmutex/backend"
)

var inspectFaults = []plantedFault{
	{fault: "an Inspect that tells the last token of a free key", id: "inspect/held", plant: func(f *faultyBackend) {
		f.inspect = func(_ context.Context, key string) (backend.Inspection, error) {
			last := f.latestGrant(key)
			return backend.Inspection{Held: last.Token > 0, Token: last.Token, Left: last.TTL}, nil
		}
	}},
	{fault: "an Inspect that tries to get the key", id: "inspect/held", plant: func(f *faultyBackend) {
		f.inspect = func(ctx context.Context, key string) (backend.Inspection, error) {
			seen, err := f.Backend.Inspect(ctx, key)
			if !seen.Held {
				_, err = f.Backend.Acquire(ctx, backend.Lease{Key: key, Owner: "operator", TTL: time.Minute})
			}
			return seen, err
		}
	}},
	{fault: "an Inspect that says nobody waits, though it does not know", id: "inspect/waiting", plant: func(f *faultyBackend) {
		f.inspect = func(ctx context.Context, key string) (backend.Inspection, error) {
			seen, err := f.Backend.Inspect(ctx, key)
			seen.Waiting = 0
			return seen, err
		}
	}},
	{fault: "an Inspect that counts a waiter who was served", id: "inspect/waiting", plant: func(f *faultyBackend) {
		most := 0
		f.inspect = func(ctx context.Context, key string) (backend.Inspection, error) {
			seen, err := f.Backend.Inspect(ctx, key)
			most = max(most, seen.Waiting)
			seen.Waiting = most
			return seen, err
		}
	}},
	{fault: "a description that outlives its holder", id: "inspect/holder", plant: func(f *faultyBackend) {
		var last backend.Holder
		f.describe = func(ctx context.Context, held backend.Lease, by backend.Holder) error {
			last = by
			return f.Backend.Describe(ctx, held, by)
		}
		f.inspect = func(ctx context.Context, key string) (backend.Inspection, error) {
			seen, err := f.Backend.Inspect(ctx, key)
			seen.Holder = &last
			return seen, err
		}
	}},
	{fault: "a description of the next holder by the one before", id: "inspect/holder", plant: func(f *faultyBackend) {
		f.describe = func(ctx context.Context, held backend.Lease, by backend.Holder) error {
			held.Owner = f.latestGrant(held.Key).Owner
			return f.Backend.Describe(ctx, held, by)
		}
	}},
	{fault: "a Revoke that the holder is not told of", id: "revoke/holder", plant: func(f *faultyBackend) {
		revoked := func(l backend.Lease) bool {
			seen, _ := f.Backend.Inspect(context.Background(), l.Key)
			return seen.Revoked
		}
		renew := f.renew
		f.renew = func(ctx context.Context, held backend.Lease) error {
			if revoked(held) {
				return nil
			}
			return renew(ctx, held)
		}
	}},
	{fault: "a Revoke that deletes the key, so that the holder can have it again", id: "revoke/holder", plant: revokeDeletesKey},
	{fault: "a Revoke that deletes the key, so that two hold it", id: "revoke/term", plant: revokeDeletesKey},
	{fault: "a Revoke that leaves the key without an end", id: "revoke/term", plant: func(f *faultyBackend) {
		f.revoke = func(ctx context.Context, key string, token backend.Token) (time.Duration, error) {
			holder := f.latestGrant(key)
			if err := f.Backend.Release(ctx, holder); err != nil {
				return 0, err
			}
			_, err := f.Backend.Acquire(ctx, backend.Lease{Key: key, Owner: "nobody", TTL: backend.MaxTTL})
			return holder.TTL, err
		}
	}},
	{fault: "a Revoke after which the holder can get the key again", id: "revoke/term", plant: func(f *faultyBackend) {
		f.revoke = func(ctx context.Context, key string, token backend.Token) (time.Duration, error) {
			holder := f.latestGrant(key)
			left := time.Until(holder.Start.Add(holder.TTL))
			_ = f.Backend.Release(ctx, holder)
			_, err := f.Backend.Acquire(ctx, backend.Lease{Key: key, Owner: "nobody", TTL: left.Round(time.Millisecond)})
			return left, err
		}
	}},
	{fault: "a Revoke of whoever has the key", id: "revoke/other", plant: func(f *faultyBackend) {
		f.revoke = func(ctx context.Context, key string, _ backend.Token) (time.Duration, error) {
			return f.Backend.Revoke(ctx, key, f.latestGrant(key).Token)
		}
	}},
}

// revokeDeletesKey makes Revoke free the key at once.
func revokeDeletesKey(f *faultyBackend) {
	f.revoke = func(ctx context.Context, key string, token backend.Token) (time.Duration, error) {
		holder := f.latestGrant(key)
		if holder.Token != token {
			return 0, backend.ErrLost
		}
		_ = f.Backend.Release(ctx, holder)
		return holder.TTL, nil
	}
}
