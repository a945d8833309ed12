package selftest_test

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
)

// faultyBackend is a sound backend of whose verbs some have been replaced by a fault.
type faultyBackend struct {
	*memory.Backend // the verbs as they should be

	acquire, wait  func(context.Context, backend.Lease) (backend.Lease, error)
	renew, release func(context.Context, backend.Lease) error
	close          func() // nil: nothing has to be closed

	inspect  func(ctx context.Context, key string) (backend.Inspection, error)
	describe func(ctx context.Context, held backend.Lease, by backend.Holder) error
	revoke   func(ctx context.Context, key string, token backend.Token) (time.Duration, error)
	transfer func(ctx context.Context, from, to backend.Lease) (backend.Lease, error)
	park     func(ctx context.Context, held backend.Lease, d time.Duration, by backend.Holder) error
	list     func(ctx context.Context, prefix string) ([]backend.Listing, error)

	batch         batchFunc
	probe         probeFunc
	batchesForAll bool // also for a type that embeds it

	mu     sync.Mutex
	calls  int
	grants map[string][]backend.Lease // by key, as Acquire and Wait told them
	seen   map[string]backend.Token   // by key, what faults remember
}

func newFaultyBackend(fault func(*faultyBackend)) *faultyBackend {
	f := &faultyBackend{Backend: memory.New(nil), grants: make(map[string][]backend.Lease), seen: make(map[string]backend.Token)}
	f.acquire, f.wait, f.renew, f.release = f.Backend.Acquire, f.Backend.Wait, f.Backend.Renew, f.Backend.Release
	f.inspect, f.describe, f.revoke, f.transfer = f.Backend.Inspect, f.Backend.Describe, f.Backend.Revoke, f.Backend.Transfer
	f.park, f.list = f.Backend.Park, f.Backend.List
	f.batch, f.probe = batchOf(f.Acquire), f.Backend.Probe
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

// firstGrantOf is the first grant of a lease's owner.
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

// latestGrant is the latest grant of key.
func (f *faultyBackend) latestGrant(key string) (l backend.Lease) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if all := f.grants[key]; len(all) > 0 {
		l = all[len(all)-1]
	}
	return l
}

// wasGranted says that owner has been granted key once.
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

// isNthCall says true on each n-th call.
func (f *faultyBackend) isNthCall(n int) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.calls++
	return f.calls%n == 0
}

// rewriteTokens replaces the tokens of all grants by next(key, granted).
func (f *faultyBackend) rewriteTokens(next func(want, got backend.Lease) backend.Token) {
	f.rewriteGrants(func(want, got backend.Lease) backend.Lease {
		got.Token = next(want, got)
		return got
	})
}

// rewriteGrants spoils what Acquire and Wait answer.
func (f *faultyBackend) rewriteGrants(out func(want, got backend.Lease) backend.Lease) {
	f.rewriteAcquires(func(want backend.Lease) backend.Lease { return want }, out)
}

// rewriteAcquires spoils what Acquire and Wait are asked for, and what they answer.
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

// rewriteLeases spoils what every verb is asked for. The answer is put right.
func (f *faultyBackend) rewriteLeases(in func(backend.Lease) backend.Lease) {
	f.rewriteAcquires(in, func(want, got backend.Lease) backend.Lease {
		got.Key, got.Owner = want.Key, want.Owner
		return got
	})
	renew, release := f.renew, f.release
	f.renew = func(ctx context.Context, l backend.Lease) error { return renew(ctx, in(l)) }
	f.release = func(ctx context.Context, l backend.Lease) error { return release(ctx, in(l)) }
}

// rewriteErrors spoils the errors of every verb.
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
