package selftest_test

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/conformance/internal/suite"
)

// renewsInTwoSteps slows Renew down. between reports whether a Renew is between its two steps.
func (f *faultyBackend) renewsInTwoSteps() (between func() bool) {
	var renewing atomic.Int32
	f.renew = func(ctx context.Context, held backend.Lease) error {
		err := f.Backend.Renew(ctx, held)
		if err == nil {
			renewing.Add(1)
			time.Sleep(time.Millisecond)
			renewing.Add(-1)
		}
		return err
	}
	return func() bool { return renewing.Load() > 0 }
}

// evictBeyond simulates a cache of n keys. On overflow, it calls full with the oldest lease.
func (f *faultyBackend) evictBeyond(n int, full func(ctx context.Context, oldest backend.Lease)) {
	var mu sync.Mutex
	var order []backend.Lease
	known := make(map[string]bool)
	acquire := f.acquire
	f.acquire = func(ctx context.Context, want backend.Lease) (backend.Lease, error) {
		got, err := acquire(ctx, want)
		mu.Lock()
		defer mu.Unlock()
		if err != nil || known[got.Key] {
			return got, err
		}
		known[got.Key] = true
		if order = append(order, got); len(order) > n {
			full(ctx, order[0])
			order = order[1:]
		}
		return got, nil
	}
}

var loadFaults = []plantedFault{
	{fault: "a Renew that deletes the key and sets it again", id: "busy/refusals", plant: func(f *faultyBackend) {
		between := f.renewsInTwoSteps()
		f.acquire = func(ctx context.Context, want backend.Lease) (backend.Lease, error) {
			got, err := f.Backend.Acquire(ctx, want)
			if errors.Is(err, backend.ErrHeld) && between() {
				return want, nil
			}
			return got, err
		}
	}},
	{fault: "a Release that finds no key during a Renew", id: "busy/refusals", plant: func(f *faultyBackend) {
		between := f.renewsInTwoSteps()
		f.release = func(ctx context.Context, held backend.Lease) error {
			if err := f.Backend.Release(ctx, held); !between() {
				return err
			}
			return nil
		}
	}},
	{fault: "an Inspect that sees half a description", id: "busy/inspect", plant: func(f *faultyBackend) {
		f.describe = func(ctx context.Context, held backend.Lease, by backend.Holder) error {
			_ = f.Backend.Describe(ctx, held, backend.Holder{Host: by.Host})
			time.Sleep(time.Millisecond)
			return f.Backend.Describe(ctx, held, by)
		}
	}},
	{fault: "a List that misses a key during its Renew", id: "busy/list", plant: func(f *faultyBackend) {
		between := f.renewsInTwoSteps()
		f.list = func(ctx context.Context, prefix string) ([]backend.Listing, error) {
			all, err := f.Backend.List(ctx, prefix)
			return slices.DeleteFunc(all, func(l backend.Listing) bool { return l.Key == prefix && between() }), err
		}
	}},
	{fault: "a counter of 11 bits", id: "churn/holds", plant: func(f *faultyBackend) {
		var counter atomic.Int64
		f.rewriteTokens(func(_, _ backend.Lease) backend.Token { return backend.Token(counter.Add(1)%2048 + 1) })
	}},
	{fault: "a record that grows with each hold", id: "churn/holds", plant: func(f *faultyBackend) {
		var releases atomic.Int64
		f.release = func(ctx context.Context, held backend.Lease) error {
			if releases.Add(1) > 2000 {
				return errors.New("value too long")
			}
			return f.Backend.Release(ctx, held)
		}
	}},
	{fault: "a compaction that loses the lease", id: "churn/renewals", plant: func(f *faultyBackend) {
		f.renew = func(ctx context.Context, held backend.Lease) error {
			if f.isNthCall(4096) {
				return f.Backend.Release(ctx, held)
			}
			return f.Backend.Renew(ctx, held)
		}
	}},
	{fault: "a cache that evicts held keys", id: "size/keys", plant: func(f *faultyBackend) {
		f.evictBeyond(5000, func(ctx context.Context, oldest backend.Lease) { _ = f.Backend.Release(ctx, oldest) })
	}},
	{fault: "a cache that evicts the tokens of free keys", id: "size/keys", plant: func(f *faultyBackend) {
		var evicted sync.Map
		f.evictBeyond(1000, func(_ context.Context, oldest backend.Lease) { evicted.Store(oldest.Key, true) })
		f.rewriteTokens(func(_, got backend.Lease) backend.Token {
			if _, gone := evicted.Load(got.Key); gone {
				return 1
			}
			return got.Token
		})
	}},
	{fault: "a table of 65,536 locks", id: "size/keys", plant: func(f *faultyBackend) {
		f.rewriteKeys(func(key string) string { return fmt.Sprint(uint16(crc32.ChecksumIEEE([]byte(key + key)))) })
	}},
}

// limitsLeases refuses new leases with err while n are held. It keeps the current count in *held.
func limitsLeases(n int64, err error, held *atomic.Int64) func(*faultyBackend) {
	return func(f *faultyBackend) {
		var holders sync.Map
		f.acquire = func(ctx context.Context, want backend.Lease) (backend.Lease, error) {
			if held.Load() >= n {
				return backend.Lease{}, err
			}
			got, err := f.Backend.Acquire(ctx, want)
			if err == nil {
				holders.Store(got.Owner, true)
				held.Add(1)
			}
			return got, err
		}
		f.release = func(ctx context.Context, l backend.Lease) error {
			if _, holds := holders.LoadAndDelete(l.Owner); holds {
				held.Add(-1)
			}
			return f.Backend.Release(ctx, l)
		}
	}
}

func TestLoadStopsAtTheStoreLimitAndReleasesItsKeys(t *testing.T) {
	for _, limit := range []error{backend.ErrFull, backend.ErrUnavailable, errors.New("too many locks"), &backend.InvalidError{Field: "Key"}} {
		var held atomic.Int64
		r := recordCase(t, faultyHarness(limitsLeases(300, limit, &held)), "size/keys")
		if r.failed || r.skipped || !strings.Contains(r.String(), "the load ended early") || held.Load() != 0 {
			t.Errorf("a store that answers %q beyond its limit has %d keys left:\n%s", limit, held.Load(), r)
		}
	}
}

// limitsRows rejects every new key after the first n, like a full table that never deletes rows.
func limitsRows(n int) func(*faultyBackend) {
	return func(f *faultyBackend) {
		var mu sync.Mutex
		rows := make(map[string]bool)
		f.acquire = func(ctx context.Context, want backend.Lease) (backend.Lease, error) {
			mu.Lock()
			defer mu.Unlock()
			if !rows[want.Key] && len(rows) >= n {
				return backend.Lease{}, backend.ErrFull
			}
			rows[want.Key] = true
			return f.Backend.Acquire(ctx, want)
		}
	}
}

func TestStoreThatStaysFullPasses(t *testing.T) {
	for _, id := range []string{"churn/cancels", "size/waits"} {
		if r := recordCase(t, faultyHarness(limitsRows(100)), id); r.failed || r.skipped {
			t.Errorf("case %s:\n%s", id, r)
		}
	}

	var store backend.Backend // shared by both cases
	h := faultyHarness(nil)
	h.New = func(testing.TB) backend.Backend { return store }
	r := recordRun(t, func(t testing.TB) {
		store = newFaultyBackend(limitsRows(256))
		for _, id := range suite.IDs() {
			if strings.HasPrefix(id, "size/") {
				suite.Check(t, h, id)
			}
		}
	})
	if r.failed || !strings.Contains(r.String(), "not checked: the store granted no key") {
		t.Errorf("want the last case unchecked\n%s", r)
	}
}

func TestThrottledStorePasses(t *testing.T) {
	throttles := func(f *faultyBackend) {
		var pausedUntil atomic.Int64
		throttle := func() error {
			if f.isNthCall(200) {
				pausedUntil.Store(time.Now().Add(time.Second).UnixNano())
			}
			if time.Now().UnixNano() < pausedUntil.Load() {
				return backend.Unavailable(errors.New("slow down"))
			}
			return nil
		}
		f.acquire = func(ctx context.Context, want backend.Lease) (backend.Lease, error) {
			if err := throttle(); err != nil {
				return backend.Lease{}, err
			}
			return f.Backend.Acquire(ctx, want)
		}
		f.renew = func(ctx context.Context, held backend.Lease) error {
			if err := throttle(); err != nil {
				return err
			}
			return f.Backend.Renew(ctx, held)
		}
	}
	for _, id := range []string{"busy/refusals", "busy/inspect", "busy/list", "churn/holds", "churn/renewals", "size/keys"} {
		if r := recordCase(t, faultyHarness(throttles), id); r.failed || r.skipped || !strings.Contains(r.String(), "the load ended early") {
			t.Errorf("case %s:\n%s", id, r)
		}
	}
}
