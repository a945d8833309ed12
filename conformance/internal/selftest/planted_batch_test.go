package selftest_test

import (
	"context"
	"errors"
	"hash/maphash"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
)

type (
	batchFunc func(context.Context, []backend.Lease) ([]backend.Result, error)
	probeFunc func(context.Context, []string) ([]backend.Stamp, error)
)

var batchFaults = []plantedFault{
	{fault: "results in another order", id: "batch/each-key", plant: rewritesBatchResults(func(all []backend.Result) { slices.Reverse(all) })},
	{fault: "a batch that stops at a refusal", id: "batch/each-key", plant: rewritesBatchResults(func(all []backend.Result) {
		for i := 1; i < len(all); i++ {
			all[i].Err = errors.Join(all[i].Err, all[i-1].Err)
		}
	})},
	{fault: "one owner for the whole batch", id: "batch/each-key", plant: rewritesBatchLeases(func(l *backend.Lease, first backend.Lease) { l.Owner = first.Owner })},
	{fault: "a batch without floors", id: "batch/tokens", plant: rewritesBatchLeases(func(l *backend.Lease, _ backend.Lease) { l.Token = 0 })},
	{fault: "tokens from the clock alone", id: "batch/tokens", plant: rewritesBatchResults(func(all []backend.Result) {
		for i := range all {
			all[i].Lease.Token = backend.Token(time.Now().UnixMicro())
		}
	})},
	{fault: "the first term for all leases", id: "batch/term", plant: rewritesBatchLeases(func(l *backend.Lease, first backend.Lease) { l.TTL = first.TTL })},
	{fault: "the shortest term for all leases", id: "batch/term", plant: rewritesBatchLeases(func(l *backend.Lease, _ backend.Lease) { l.TTL = 200 * time.Millisecond })},
	{fault: "a batch that takes its own keys for held", id: "batch/repeat", plant: func(f *faultyBackend) {
		f.batch = batchOf(func(ctx context.Context, l backend.Lease) (backend.Lease, error) {
			if seen, _ := f.Backend.Inspect(ctx, l.Key); seen.Held {
				return backend.Lease{}, backend.ErrHeld
			}
			return f.Acquire(ctx, l)
		})
	}},
	{fault: "a bad lease that fails the batch", id: "batch/input", plant: failsWholeBatchOn(isInvalid)},
	{fault: "a batch of any size", id: "batch/input", plant: func(f *faultyBackend) {
		batch := f.batch
		f.batch = func(ctx context.Context, wants []backend.Lease) ([]backend.Result, error) {
			return batch(ctx, wants[:min(len(wants), backend.MaxBatch)])
		}
	}},
	{fault: "batches for any outer type", id: "batch/embedded", plant: func(f *faultyBackend) { f.batchesIfEmbedded = true }},
	{fault: "a context's error in place of results", id: "batch/cancel", plant: failsWholeBatchOn(func(err error) bool { return errors.Is(err, context.Canceled) })},
	{fault: "a batch that ignores its context", id: "batch/cancel", plant: func(f *faultyBackend) {
		f.batch = batchOf(func(ctx context.Context, l backend.Lease) (backend.Lease, error) {
			return f.Acquire(context.WithoutCancel(ctx), l)
		})
	}},
	{fault: "the same stamp for every holder", id: "batch/probe", plant: rewritesStamps(func(_ *faultyBackend, _ string, s backend.Stamp) backend.Stamp { return min(s, 1) })},
	{fault: "a stamp that outlives its hold", id: "batch/probe", plant: rewritesStamps(func(f *faultyBackend, key string, _ backend.Stamp) backend.Stamp {
		return backend.Stamp(f.latestGrant(key).Token)
	})},
	{fault: "a stamp that changes by itself", id: "batch/probe", plant: rewritesStamps(func(f *faultyBackend, _ string, s backend.Stamp) backend.Stamp {
		f.calls++
		return min(s, 1) * backend.Stamp(f.calls)
	})},
	{fault: "a lost reply that is taken for a refusal", id: "batch/lost", defect: batchDefect(func(c *simConn) batchFunc {
		return batchOf(func(ctx context.Context, l backend.Lease) (backend.Lease, error) {
			got, err := c.Acquire(ctx, l)
			if err != nil {
				err = backend.ErrHeld
			}
			return got, err
		})
	})},
	{fault: "a batch that outlasts its context", id: "batch/late", defect: batchDefect(func(c *simConn) batchFunc {
		return batchOf(func(ctx context.Context, l backend.Lease) (backend.Lease, error) {
			return c.Acquire(context.WithoutCancel(ctx), l)
		})
	})},
	{fault: "a batch that meets no tombstone", id: "batch/overtaken", defect: &simDefect{noTombstones: true}},
}

// batchOf returns an AcquireBatch that calls acquire concurrently for each lease.
func batchOf(acquire func(context.Context, backend.Lease) (backend.Lease, error)) batchFunc {
	return func(ctx context.Context, wants []backend.Lease) ([]backend.Result, error) {
		if err := backend.ValidateBatch(wants); err != nil {
			return nil, err
		}
		results := make([]backend.Result, len(wants))
		var all sync.WaitGroup
		for i, want := range wants {
			all.Go(func() { results[i].Lease, results[i].Err = acquire(ctx, want) })
		}
		all.Wait()
		return results, nil
	}
}

func rewritesBatchResults(spoil func([]backend.Result)) func(*faultyBackend) {
	return func(f *faultyBackend) {
		batch := f.batch
		f.batch = func(ctx context.Context, wants []backend.Lease) ([]backend.Result, error) {
			results, err := batch(ctx, wants)
			spoil(results)
			return results, err
		}
	}
}

// rewritesBatchLeases changes the leases in a batch. The results keep the caller's owner and TTL.
func rewritesBatchLeases(spoil func(l *backend.Lease, first backend.Lease)) func(*faultyBackend) {
	return func(f *faultyBackend) {
		batch := f.batch
		f.batch = func(ctx context.Context, wants []backend.Lease) ([]backend.Result, error) {
			sent := slices.Clone(wants)
			for i := range sent {
				spoil(&sent[i], wants[0])
			}
			results, err := batch(ctx, sent)
			for i := range results {
				results[i].Lease.Owner, results[i].Lease.TTL = wants[i].Owner, wants[i].TTL
			}
			return results, err
		}
	}
}

// failsWholeBatchOn fails the whole batch if the predicate accepts the error of any one lease.
func failsWholeBatchOn(which func(error) bool) func(*faultyBackend) {
	return func(f *faultyBackend) {
		batch := f.batch
		f.batch = func(ctx context.Context, wants []backend.Lease) ([]backend.Result, error) {
			results, err := batch(ctx, wants)
			if i := slices.IndexFunc(results, func(r backend.Result) bool { return which(r.Err) }); i >= 0 {
				return nil, results[i].Err
			}
			return results, err
		}
	}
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

func (f *faultyBackend) AcquireBatch(ctx context.Context, wants []backend.Lease) ([]backend.Result, error) {
	return f.batch(ctx, wants)
}

func (f *faultyBackend) Probe(ctx context.Context, keys []string) ([]backend.Stamp, error) {
	return f.probe(ctx, keys)
}

func (c *simConn) Batches(self backend.Backend) bool { return self == c }

func (c *simConn) AcquireBatch(ctx context.Context, wants []backend.Lease) ([]backend.Result, error) {
	return batchOf(c.Acquire)(ctx, wants)
}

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

// badBatcher is a client with a faulty AcquireBatch. Its single calls are correct.
type badBatcher struct {
	*simConn
	batch batchFunc
}

func (b *badBatcher) Batches(self backend.Backend) bool { return self == b }

func (b *badBatcher) AcquireBatch(ctx context.Context, wants []backend.Lease) ([]backend.Result, error) {
	return b.batch(ctx, wants)
}

func batchDefect(batch func(*simConn) batchFunc) *simDefect {
	return &simDefect{client: func(c *simConn) backend.Backend { return &badBatcher{c, batch(c)} }}
}

// Delay may catch whatever request is next. The case must make that the batch, not the handshake.
func TestBatchCaseDelaysTheBatchAndNotTheHandshake(t *testing.T) {
	d := batchDefect(func(c *simConn) batchFunc {
		connected := false
		return func(ctx context.Context, wants []backend.Lease) ([]backend.Result, error) {
			if !connected {
				if err := c.Send(ctx, "hello", wants[0], func() error { return nil }); err != nil {
					return slices.Repeat([]backend.Result{{Err: err}}, len(wants)), nil
				}
				connected = true
			}
			return c.AcquireBatch(ctx, wants)
		}
	})
	for _, d.noTombstones = range []bool{false, true} {
		h := simHarness(*d)
		h.Faults.Delay = func(_ testing.TB, b backend.Backend, _ backend.Lease) func() bool { return connOf(b).DelayAfter(0) }
		if r := recordCase(t, h, "batch/overtaken"); r.failed != d.noTombstones || r.skipped {
			t.Errorf("with noTombstones %v, the case failed: %v\n%s", d.noTombstones, r.failed, r)
		}
	}
}
