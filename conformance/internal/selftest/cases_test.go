package selftest_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/conformance/internal/suite"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
)

// shortTTLBackend accepts terms of up to ten seconds, and reports that limit by MaxTTL.
type shortTTLBackend struct {
	backendtest.Waiting
	backend.Inspector
	backend.Describer
	backend.Revoker
	backend.Transferrer
}

func (shortTTLBackend) MaxTTL() time.Duration { return 10 * time.Second }

func newShortTTLBackend(testing.TB) backend.Backend {
	b := memory.New(nil)
	m := shortTTLBackend{backendtest.WithWait(b, b.Wait), b, b, b, b}
	m.OnRequest(func(_ context.Context, c backendtest.Call) error {
		if l := c.Lease; l.TTL > m.MaxTTL() && l.Validate() == nil {
			return &backend.InvalidError{Field: "TTL", Reason: fmt.Sprintf("is %v, more than %v", l.TTL, m.MaxTTL())}
		}
		return nil
	})
	return m
}

func TestCasesRespectMaxTTL(t *testing.T) {
	h := suite.Harness{New: newShortTTLBackend}
	for _, id := range suite.IDs() {
		if r := recordCase(t, h, id); r.failed {
			t.Errorf("case %s:\n%s", id, r)
		}
	}
}

// A failure's message points to its cause and the right law, and never blames legal behaviour.
func TestFailuresSayWhatIsWrong(t *testing.T) {
	nothing := func(testing.TB, backend.Backend) func() { return func() {} }
	dropped := simHarness(simDefect{})
	dropped.Faults.Hold = func(t testing.TB, b backend.Backend) func() {
		t.Cleanup(connOf(b).Hold()) // delivers only after the case has ended
		return func() {}
	}
	idle := simHarness(simDefect{})
	idle.Faults.Hold, idle.Faults.Pause = nothing, nothing
	none := suite.Harness{New: func(testing.TB) backend.Backend { return nil }}
	for name, tc := range map[string]struct {
		h        suite.Harness
		id, says string
	}{
		"tokens that go back, with exclusion kept": {faultyHarness(func(f *faultyBackend) {
			f.rewriteTokens(func(_, got backend.Lease) backend.Token { return got.Token ^ 3 })
		}), "exclusion/contention", "part of law 5, tokens"},
		"answers that only their tokens keep from an order": {faultyHarness(func(f *faultyBackend) {
			f.onRepeatedAcquire(func(ctx context.Context, want, holder backend.Lease) (backend.Lease, error) {
				want.Token = max(want.Token, holder.Token+1)
				return f.Backend.Acquire(ctx, want)
			})
		}), "history/orders", "part of law 5, tokens"},
		"a lease that ends five seconds late": {faultyHarness(func(f *faultyBackend) {
			f.rewriteStoredTTL(func(ttl time.Duration) time.Duration { return ttl + 5*time.Second })
		}), "term/ends", "it is safe to free a key late: then Harness.Late has to say by how much"},
		"an expiry that a second request sets": {simHarness(*clientDefect(func(c *faultyClient) {
			c.OnAcquire(func(ctx context.Context, l backend.Lease) (backend.Lease, error) {
				endless := l
				endless.TTL = backend.MaxTTL
				got, err := c.Link.Acquire(ctx, endless)
				if err != nil {
					return got, err
				}
				got.TTL = l.TTL
				return got, c.Link.Renew(ctx, got)
			})
		})), "crash/client", "write a lease and its expiry in one request"},
		"an owner that is no text": {faultyHarness(func(f *faultyBackend) {
			acquire := f.acquire
			f.acquire = func(ctx context.Context, l backend.Lease) (backend.Lease, error) {
				if strings.Contains(l.Owner, "\xff") {
					return backend.Lease{}, errors.New("invalid byte sequence")
				}
				return acquire(ctx, l)
			}
		}), "owners/whole", `by the owner "#\xff"`},
		"a limit that only Acquire admits": {simHarness(*clientDefect(func(c *faultyClient) {
			c.OnAcquire(func(ctx context.Context, l backend.Lease) (backend.Lease, error) {
				l.TTL = min(l.TTL, time.Hour)
				return c.Link.Acquire(ctx, l)
			})
			c.OnRenew(func(ctx context.Context, l backend.Lease) error {
				l.TTL = min(l.TTL, time.Hour)
				return c.Link.Renew(ctx, l)
			})
		})), "longest/term", "see backend.TTLLimiter"},
		"a Release that prolongs":              {faultyHarness(strangerProlongs(func(backend.Token) bool { return true })), "term/ends", "release without a token"},
		"a store with a longest lease":         {simHarness(simDefect{maxRowAge: time.Hour}), "longest/term", "the store has a longest lease"},
		"a Renew that ignores its TTL":         {faultyHarness(renewKeepsFirstTerm), "term/default", "Renew sets the expiry from the TTL"},
		"a Hold that does nothing":             {idle, "late/grant", "Faults.Hold does nothing"},
		"a Hold that does nothing to a Renew":  {idle, "late/renew", "Faults.Hold does nothing"},
		"a Pause that does nothing":            {idle, "pause/prompt", "Faults.Pause does nothing"},
		"a Hold that drops what it keeps back": {dropped, "late/grant", "did not arrive within 10s after deliver was called"},
		"no backend":                           {none, "term/lasts", "Harness.New returned nil"},
	} {
		t.Run(name, func(t *testing.T) {
			if r := recordCase(t, tc.h, tc.id); !r.failed || !strings.Contains(r.String(), tc.says) {
				t.Errorf("case %s does not say %q:\n%s", tc.id, tc.says, r)
			}
		})
	}
}

// The suite has to end a fault to get a call back that ignores its context. What gets through
// afterwards is no mistake of the harness, and no further mistake of the backend.
func TestIgnoredContextIsTheOnlyVerdict(t *testing.T) {
	h := simHarness(*clientDefect(func(c *faultyClient) {
		c.OnAcquire(func(ctx context.Context, l backend.Lease) (backend.Lease, error) {
			return c.Link.Acquire(context.WithoutCancel(ctx), l)
		})
		c.OnRenew(func(ctx context.Context, l backend.Lease) error {
			return c.Link.Renew(context.WithoutCancel(ctx), l)
		})
		c.OnRelease(func(ctx context.Context, l backend.Lease) error {
			return c.Link.Release(context.WithoutCancel(ctx), l)
		})
	}))
	for _, id := range []string{"late/prompt", "late/undone", "late/renew", "late/own-reply", "pause/prompt", "pause/own-reply"} {
		r := recordCase(t, h, id)
		said := r.String()
		if !r.failed || !strings.Contains(said, "did not return with its context") {
			t.Errorf("case %s does not find the ignored context:\n%s", id, r)
		}
		if strings.Contains(said, "wrong harness") || strings.Contains(said, "that nobody answers") {
			t.Errorf("case %s judges calls after the end of the fault:\n%s", id, r)
		}
	}
}

func TestVeryLateStoreHasTimeForBothExpiries(t *testing.T) {
	const late = time.Minute
	h := faultyHarness(func(f *faultyBackend) {
		f.rewriteStoredTTL(func(ttl time.Duration) time.Duration { return ttl + late })
	})
	h.Late = late
	if r := recordCase(t, h, "term/ends"); r.failed || r.skipped {
		t.Errorf("want term/ends to pass\n%s", r)
	}
}
