package selftest_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/conformance"
	"github.com/distmutex/distmutex/conformance/internal/suite"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
	"github.com/distmutex/distmutex/internal/testing/effort"
)

func newMemory(testing.TB) backend.Backend { return memory.New(nil) }

func TestMemory(t *testing.T) {
	// Run only in long mode: backend/redis runs the suite in real time at every effort level.
	effort.Long(t, "the suite on the memory backend in real time")
	suite.Run(t, suite.Harness{New: newMemory})
}

// identityLayer changes nothing. Its Unwrap lets callers find the Waiter below.
type identityLayer struct{ backend.Backend }

func (i identityLayer) Unwrap() backend.Backend { return i.Backend }

func TestIdentityLayerPasses(t *testing.T) {
	effort.Long(t, "the suite through a layer that does nothing")
	layer := func(b backend.Backend) backend.Backend { return identityLayer{b} }
	suite.Run(t, suite.Harness{Around: synctest.Test, New: func(testing.TB) backend.Backend {
		return backend.Wrap(memory.New(nil), layer, layer)
	}})
}

// newHintOnlyWaiter returns a backend whose Wait never grants, but returns a hint after each
// interval, like a backend that polls.
func newHintOnlyWaiter(every time.Duration) backend.Backend {
	return backendtest.WithWait(memory.New(nil), func(ctx context.Context, want backend.Lease) (backend.Lease, error) {
		if err := want.Validate(); err != nil {
			return backend.Lease{}, err
		}
		if want.Ticket == "" {
			want.Ticket = "a ticket"
		}
		select {
		case <-ctx.Done():
			return backend.Lease{}, &backend.Error{Op: "wait", Key: want.Key, Err: ctx.Err()}
		case <-time.After(every):
			return backend.Lease{Ticket: want.Ticket}, nil
		}
	})
}

func TestHintOnlyWaiterPasses(t *testing.T) {
	suite.Run(t, suite.Harness{Around: synctest.Test, New: func(testing.TB) backend.Backend {
		return newHintOnlyWaiter(5 * time.Millisecond)
	}})
}

// newUnfenced returns a backend without tokens. It refuses a floor before it checks the context.
func newUnfenced(testing.TB) backend.Backend {
	tokenless := backendtest.Tokenless(memory.New(nil))
	b := backendtest.New(tokenless)
	b.OnAcquire(func(ctx context.Context, want backend.Lease) (backend.Lease, error) {
		if want.Validate() == nil && want.Token != 0 {
			return backend.Lease{}, &backend.InvalidError{Field: "Token", Reason: "needs a backend with tokens"}
		}
		return tokenless.Acquire(ctx, want)
	})
	return b
}

// Cases for a feature that the backend lacks are skipped with a reason. The rest are checked.
func TestMissingFeaturesAreSkippedWithAReason(t *testing.T) {
	h := suite.Harness{Unfenced: true, NoExpiry: true, New: newUnfenced}
	skipped := make(map[string]string)
	for _, id := range suite.IDs() {
		r := recordCase(t, h, id)
		if r.failed {
			t.Errorf("case %s:\n%s", id, r)
		}
		if r.skipped && !suite.NeedsFaults(id) {
			skipped[id] = r.String()
		}
	}
	for id, want := range map[string]string{
		"tokens/over-release":  "not offered: the backend has no tokens",
		"term/ends":            "not offered: the backend has no expiry",
		"wait/release":         "not offered: the backend has no Waiter",
		"exclusion/one-holder": "",
		"release/spares-next":  "",
	} {
		if got := skipped[id]; got != want {
			t.Errorf("case %s skipped with %q, want %q", id, got, want)
		}
	}
}

// It is safe to free a key late, and some servers cannot do better.
func TestServersThatEndLeasesLatePass(t *testing.T) {
	for name, late := range map[string]struct {
		of      func(time.Duration) time.Duration
		harness suite.Harness
	}{
		"in whole seconds, two at least": {
			func(ttl time.Duration) time.Duration {
				return max((ttl + time.Second - 1).Truncate(time.Second), 2*time.Second)
			},
			suite.Harness{Term: 2 * time.Second},
		},
		"after a while": {
			func(ttl time.Duration) time.Duration { return ttl + 1500*time.Millisecond },
			suite.Harness{Late: 1500 * time.Millisecond},
		},
		"after a while, without a word of it": {
			func(ttl time.Duration) time.Duration { return ttl + 1500*time.Millisecond },
			suite.Harness{},
		},
	} {
		t.Run(name, func(t *testing.T) {
			if late.harness.Late == 0 {
				effort.Long(t, "the suite on every kind of late server")
			}
			h := late.harness
			h.New = faultyHarness(func(f *faultyBackend) { f.rewriteStoredTTL(late.of) }).New
			for _, id := range suite.IDs() {
				if r := recordCase(t, h, id); r.failed || r.skipped && !suite.NeedsFaults(id) {
					t.Errorf("case %s:\n%s", id, r)
				}
			}
		})
	}
}

func TestNoFalseAlarm(t *testing.T) {
	for range effort.Rounds(20) {
		for _, id := range suite.IDs() {
			h := suite.Harness{New: newMemory}
			if suite.NeedsFaults(id) {
				h = soundHarnessFor(id)
			}
			if r := recordCase(t, h, id); r.failed || r.skipped {
				t.Fatalf("case %s on a sound backend:\n%s", id, r)
			}
		}
	}
}

func BenchmarkMemory(b *testing.B) {
	conformance.Benchmark(b, conformance.Harness{New: newMemory})
}
