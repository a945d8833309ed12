package selftest_test

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
)

// faultyBackend is a memory backend whose methods a test can replace with faulty ones.
type faultyBackend struct {
	*memory.Backend // the correct methods

	acquire, wait  func(context.Context, backend.Lease) (backend.Lease, error)
	renew, release func(context.Context, backend.Lease) error
	close          func() // nil if there is nothing to close

	inspect  func(ctx context.Context, key string) (backend.Inspection, error)
	describe func(ctx context.Context, held backend.Lease, by backend.Holder) error
	revoke   func(ctx context.Context, key string, token backend.Token) (time.Duration, error)
	transfer func(ctx context.Context, from, to backend.Lease) (backend.Lease, error)
	park     func(ctx context.Context, held backend.Lease, d time.Duration, by backend.Holder) error
	list     func(ctx context.Context, prefix string) ([]backend.Listing, error)

	probe             probeFunc
	batchesIfEmbedded bool // Batches also returns true for a type that embeds this one

	mu          sync.Mutex
	calls       int
	grants      map[string][]backend.Lease // the results of Acquire and Wait, by key
	savedTokens map[string]backend.Token   // state that faults keep between calls
}

func newFaultyBackend(fault func(*faultyBackend)) *faultyBackend {
	f := &faultyBackend{Backend: memory.New(nil), grants: make(map[string][]backend.Lease), savedTokens: make(map[string]backend.Token)}
	f.acquire, f.wait, f.renew, f.release = f.Backend.Acquire, f.Backend.Wait, f.Backend.Renew, f.Backend.Release
	f.inspect, f.describe, f.revoke, f.transfer = f.Backend.Inspect, f.Backend.Describe, f.Backend.Revoke, f.Backend.Transfer
	f.park, f.list = f.Backend.Park, f.Backend.List
	f.probe = f.Backend.Probe
	if fault != nil {
		fault(f)
	}
	return f
}

func (f *faultyBackend) Acquire(ctx context.Context, l backend.Lease) (backend.Lease, error) {
	got, err := f.acquire(ctx, l)
	return f.recordGrant(got, err), err
}

func (f *faultyBackend) Wait(ctx context.Context, l backend.Lease) (backend.Lease, error) {
	got, err := f.wait(ctx, l)
	return f.recordGrant(got, err), err
}

func (f *faultyBackend) Renew(ctx context.Context, l backend.Lease) error   { return f.renew(ctx, l) }
func (f *faultyBackend) Release(ctx context.Context, l backend.Lease) error { return f.release(ctx, l) }

func (f *faultyBackend) Inspect(ctx context.Context, key string) (backend.Inspection, error) {
	return f.inspect(ctx, key)
}

func (f *faultyBackend) Describe(ctx context.Context, held backend.Lease, by backend.Holder) error {
	return f.describe(ctx, held, by)
}

func (f *faultyBackend) Revoke(ctx context.Context, key string, token backend.Token) (time.Duration, error) {
	return f.revoke(ctx, key, token)
}

func (f *faultyBackend) Transfer(ctx context.Context, from, to backend.Lease) (backend.Lease, error) {
	return f.transfer(ctx, from, to)
}

func (f *faultyBackend) Park(ctx context.Context, held backend.Lease, d time.Duration, by backend.Holder) error {
	return f.park(ctx, held, d, by)
}

func (f *faultyBackend) List(ctx context.Context, prefix string) ([]backend.Listing, error) {
	return f.list(ctx, prefix)
}

func (f *faultyBackend) recordGrant(got backend.Lease, err error) backend.Lease {
	if err == nil && got.TTL > 0 {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.grants[got.Key] = append(f.grants[got.Key], got)
	}
	return got
}

// firstGrantOf returns the first grant to the lease's owner.
func (f *faultyBackend) firstGrantOf(l backend.Lease) (backend.Lease, bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, g := range f.grants[l.Key] {
		if g.Owner == l.Owner {
			return g, true
		}
	}
	return backend.Lease{}, false
}

func (f *faultyBackend) latestGrant(key string) (l backend.Lease) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if all := f.grants[key]; len(all) > 0 {
		l = all[len(all)-1]
	}
	return l
}

// wasGranted reports whether the lease's owner has ever been granted the key.
func (f *faultyBackend) wasGranted(l backend.Lease) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, g := range f.grants[l.Key] {
		if g.Owner == l.Owner {
			return true
		}
	}
	return false
}

// isNthCall counts a call, and returns true for every nth one.
func (f *faultyBackend) isNthCall(n int) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.calls++
	return f.calls%n == 0
}

// rewriteTokens replaces the token of each grant by next(want, got).
func (f *faultyBackend) rewriteTokens(next func(want, got backend.Lease) backend.Token) {
	f.rewriteGrants(func(want, got backend.Lease) backend.Lease {
		got.Token = next(want, got)
		return got
	})
}

// rewriteGrants changes the results of Acquire and Wait.
func (f *faultyBackend) rewriteGrants(out func(want, got backend.Lease) backend.Lease) {
	f.rewriteAcquires(func(want backend.Lease) backend.Lease { return want }, out)
}

// rewriteAcquires changes the arguments of Acquire and Wait with in, and their results with out.
func (f *faultyBackend) rewriteAcquires(in func(backend.Lease) backend.Lease, out func(want, got backend.Lease) backend.Lease) {
	spoil := func(call func(context.Context, backend.Lease) (backend.Lease, error)) func(context.Context, backend.Lease) (backend.Lease, error) {
		return func(ctx context.Context, want backend.Lease) (backend.Lease, error) {
			got, err := call(ctx, in(want))
			if err == nil {
				got = out(want, got)
			}
			return got, err
		}
	}
	f.acquire, f.wait = spoil(f.acquire), spoil(f.wait)
}

// rewriteLeases changes the lease passed to every verb. A grant keeps the caller's key and owner.
func (f *faultyBackend) rewriteLeases(in func(backend.Lease) backend.Lease) {
	f.rewriteAcquires(in, func(want, got backend.Lease) backend.Lease {
		got.Key, got.Owner = want.Key, want.Owner
		return got
	})
	renew, release := f.renew, f.release
	f.renew = func(ctx context.Context, l backend.Lease) error { return renew(ctx, in(l)) }
	f.release = func(ctx context.Context, l backend.Lease) error { return release(ctx, in(l)) }
}

// rewriteErrors changes the errors of every verb.
func (f *faultyBackend) rewriteErrors(spoil func(op string, l backend.Lease, err error) error) {
	acquire, wait, renew, release := f.acquire, f.wait, f.renew, f.release
	f.acquire = func(ctx context.Context, l backend.Lease) (backend.Lease, error) {
		got, err := acquire(ctx, l)
		return got, spoil("acquire", l, err)
	}
	f.wait = func(ctx context.Context, l backend.Lease) (backend.Lease, error) {
		got, err := wait(ctx, l)
		return got, spoil("wait", l, err)
	}
	f.renew = func(ctx context.Context, l backend.Lease) error { return spoil("renew", l, renew(ctx, l)) }
	f.release = func(ctx context.Context, l backend.Lease) error { return spoil("release", l, release(ctx, l)) }
}

func isInvalid(err error) bool {
	var invalid *backend.InvalidError
	return errors.As(err, &invalid)
}
