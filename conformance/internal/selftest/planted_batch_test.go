package selftest_test

import (
	"context"
	"errors"
	"hash/maphash"
	"time"

	"github.com/distmutex/distmutex/backend"
)

type probeFunc func(context.Context, []string) ([]backend.Stamp, error)

var batchFaults = []plantedFault{
	{fault: "batches for any outer type", id: "batch/embedded", plant: func(f *faultyBackend) { f.batchesIfEmbedded = true }},
	{fault: "the same stamp for every holder", id: "batch/probe", plant: rewritesStamps(func(_ *faultyBackend, _ string, s backend.Stamp) backend.Stamp { return min(s, 1) })},
	{fault: "a stamp that outlives its hold", id: "batch/probe", plant: rewritesStamps(func(f *faultyBackend, key string, _ backend.Stamp) backend.Stamp {
		return backend.Stamp(f.latestGrant(key).Token)
	})},
	{fault: "a stamp that changes by itself", id: "batch/probe", plant: rewritesStamps(func(f *faultyBackend, _ string, s backend.Stamp) backend.Stamp {
		f.calls++
		return min(s, 1) * backend.Stamp(f.calls)
	})},
}

func rewritesStamps(spoil func(f *faultyBackend, key string, s backend.Stamp) backend.Stamp) func(*faultyBackend) {
	return func(f *faultyBackend) {
		f.probe = func(ctx context.Context, keys []string) ([]backend.Stamp, error) {
			stamps, err := f.Backend.Probe(ctx, keys)
			for i := range stamps {
				stamps[i] = spoil(f, keys[i], stamps[i])
			}
			return stamps, err
		}
	}
}

func (f *faultyBackend) Batches(self backend.Backend) bool { return self == f || f.batchesIfEmbedded }

func (f *faultyBackend) Probe(ctx context.Context, keys []string) ([]backend.Stamp, error) {
	return f.probe(ctx, keys)
}

func (c *simConn) Batches(self backend.Backend) bool { return self == c }

var stampSeed = maphash.MakeSeed()

// Probe first sends a harmless Renew to check that the link works, then reads the store directly.
func (c *simConn) Probe(ctx context.Context, keys []string) ([]backend.Stamp, error) {
	if err := c.Renew(ctx, backend.Lease{Key: keys[0], Owner: "probe", TTL: time.Second}); !errors.Is(err, backend.ErrLost) {
		return nil, err
	}
	c.store.mu.Lock()
	defer c.store.mu.Unlock()
	stamps := make([]backend.Stamp, len(keys))
	for i, key := range keys {
		if e := c.store.rows[key]; e.owner != "" && c.store.now().Before(e.ends) {
			stamps[i] = backend.Stamp(maphash.String(stampSeed, e.owner) | 1)
		}
	}
	return stamps, nil
}
