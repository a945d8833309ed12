package selftest_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/conformance/internal/suite"
)

var shareFaults = []plantedFault{
	{fault: "readers with a key of their own", id: "share/writer", plant: readersUseOtherKey},
	{fault: "a writer among readers", id: "share/many", plant: readersUseOtherKey},
	{fault: "sharing that the grant does not admit", id: "share/writer", plant: func(f *faultyBackend) {
		f.rewriteGrants(func(_, got backend.Lease) backend.Lease {
			got.Shared = false
			return got
		})
	}},
	{fault: "an exclusive lease that is called shared", id: "share/together", plant: func(f *faultyBackend) {
		f.rewriteAcquires(func(want backend.Lease) backend.Lease {
			want.Reader = false
			return want
		}, func(want, got backend.Lease) backend.Lease {
			got.Reader, got.Shared = want.Reader, want.Reader
			return got
		})
	}},
	{fault: "a reader that frees the key of all", id: "share/together", plant: func(f *faultyBackend) {
		f.release = func(ctx context.Context, l backend.Lease) error {
			for _, r := range f.sharedGrants(l.Key) {
				_ = f.Backend.Release(ctx, r)
			}
			return f.Backend.Release(ctx, l)
		}
	}},
	{fault: "a refusal that does not tell of the readers", id: "share/together", plant: func(f *faultyBackend) {
		acquire := f.acquire
		f.acquire = func(ctx context.Context, want backend.Lease) (backend.Lease, error) {
			got, err := acquire(ctx, want)
			got.Shared = got.Shared && err == nil
			return got, err
		}
	}},
	{fault: "readers that are only counted", id: "share/own-lease", plant: onlyCountsReaders},
	{fault: "a Release only for readers that were told", id: "share/lost", plant: func(f *faultyBackend) {
		f.release = func(ctx context.Context, l backend.Lease) error {
			if l.Reader && !l.Shared {
				return nil
			}
			return f.Backend.Release(ctx, l)
		}
	}},
	{fault: "readers' tokens that the counter does not know", id: "share/tokens", plant: func(f *faultyBackend) {
		f.rewriteTokens(func(want, got backend.Lease) backend.Token {
			if want.Reader {
				return got.Token + 10
			}
			return got.Token
		})
	}},
	{fault: "one term for all readers", id: "share/dead-reader", plant: func(f *faultyBackend) {
		f.renew = func(ctx context.Context, l backend.Lease) error {
			for _, r := range f.sharedGrants(l.Key) {
				r.TTL = l.TTL
				_ = f.Backend.Renew(ctx, r)
			}
			return f.Backend.Renew(ctx, l)
		}
	}},
	{fault: "a key that ends with its last reader's term", id: "share/live-reader", plant: func(f *faultyBackend) {
		acquire := f.acquire
		f.acquire = func(ctx context.Context, want backend.Lease) (backend.Lease, error) {
			if last := f.latestGrant(want.Key); last.Shared && last.Ended(time.Now()) {
				for _, r := range f.sharedGrants(want.Key) {
					_ = f.Backend.Release(ctx, r)
				}
			}
			return acquire(ctx, want)
		}
	}},
	{fault: "a writer that readers don't see", id: "share/writer-waits", plant: func(f *faultyBackend) {
		f.wait = func(ctx context.Context, want backend.Lease) (backend.Lease, error) {
			time.Sleep(10 * time.Millisecond)
			return backend.Lease{}, ctx.Err()
		}
	}},
	{fault: "a writer's queue entry that outlives it", id: "share/writer-leaves", plant: func(f *faultyBackend) {
		leakQueueEntry(f, func(l backend.Lease) backend.Lease {
			if !l.Reader {
				l.Owner += "'"
			}
			return l
		})
	}},
	{fault: "readers that wait one after the other", id: "share/after-writer", plant: func(f *faultyBackend) {
		wait := f.wait
		f.wait = func(ctx context.Context, want backend.Lease) (backend.Lease, error) {
			want.Reader = false
			return wait(ctx, want)
		}
	}},
	{fault: "readers that are shown as one", id: "share/inspect", plant: func(f *faultyBackend) {
		f.inspect = func(ctx context.Context, key string) (backend.Inspection, error) {
			seen, err := f.Backend.Inspect(ctx, key)
			seen.Readers = min(seen.Readers, 1)
			return seen, err
		}
	}},
	{fault: "a Revoke of the first reader alone", id: "share/revoke", plant: func(f *faultyBackend) {
		f.revoke = func(ctx context.Context, key string, token backend.Token) (time.Duration, error) {
			if all := f.sharedGrants(key); len(all) > 0 && all[0].Token == token {
				return all[0].TTL, f.Backend.Release(ctx, all[0])
			}
			return 0, backend.ErrLost
		}
	}},
}

// sharedGrants returns all shared grants of key so far.
func (f *faultyBackend) sharedGrants(key string) (all []backend.Lease) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, g := range f.grants[key] {
		if g.Shared {
			all = append(all, g)
		}
	}
	return all
}

func readersUseOtherKey(f *faultyBackend) {
	f.rewriteLeases(func(l backend.Lease) backend.Lease {
		if l.Reader {
			l.Key += "#read"
		}
		return l
	})
}

// onlyCountsReaders lets a reader without a lease release another reader's lease.
func onlyCountsReaders(f *faultyBackend) {
	f.release = func(ctx context.Context, l backend.Lease) error {
		if all := f.sharedGrants(l.Key); l.Reader && len(all) > 0 && errors.Is(f.Backend.Renew(ctx, l), backend.ErrLost) {
			l = all[0]
		}
		return f.Backend.Release(ctx, l)
	}
}

// lostGrantHarness is a harness that can lose the reply of an Acquire.
func lostGrantHarness(fault func(*faultyBackend)) suite.Harness {
	h := faultyHarness(fault)
	h.Faults.LoseReply = func(_ testing.TB, b backend.Backend, _ backend.Lease) func() bool {
		f, lost := b.(*faultyBackend), false
		acquire := f.acquire
		f.acquire = func(ctx context.Context, want backend.Lease) (backend.Lease, error) {
			f.acquire, lost = acquire, true
			_, _ = acquire(ctx, want)
			return backend.Lease{}, backend.ErrUnavailable
		}
		return func() bool { return lost }
	}
	return h
}
