package selftest_test

import (
	"context"
	"errors"
	"math/rand/v2"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/conformance/internal/suite"
	"github.com/distmutex/distmutex/internal/testing/effort"
)

const modelCase = "model/leases"

// skipsEarlyRenewals plants a bug: Renew does nothing while more than half of the TTL is left.
func skipsEarlyRenewals(f *faultyBackend) {
	f.renew = func(ctx context.Context, held backend.Lease) error {
		seen, err := f.Backend.Inspect(ctx, held.Key)
		early := err == nil && !seen.Revoked && seen.Token == held.Token && seen.Left > held.TTL/2 && seen.Left < held.TTL
		if early && !held.Reader && f.latestGrant(held.Key).Owner == held.Owner {
			return nil
		}
		return f.Backend.Renew(ctx, held)
	}
}

var modelFaults = []plantedFault{
	{fault: "a Renew that skips early writes", id: modelCase, plant: skipsEarlyRenewals},
	{fault: "a refusal with the holder's secret", id: modelCase, plant: func(f *faultyBackend) {
		f.onRefusal(func(_ context.Context, want backend.Lease, err error) (backend.Lease, error) {
			return backend.Lease{Key: want.Key, Owner: f.latestGrant(want.Key).Owner}, err
		})
	}},
	{fault: "a receipt that is begun only for a free key", id: modelCase, plant: func(f *faultyBackend) {
		f.release = func(ctx context.Context, held backend.Lease) error {
			if seen, _ := f.Backend.Inspect(ctx, held.Key); seen.Held {
				ctx = valuelessContext{ctx}
			}
			return f.Backend.Release(ctx, held)
		}
	}},
	{fault: "a lease that ends with the context of its Acquire", id: modelCase, plant: func(f *faultyBackend) {
		f.acquire = func(ctx context.Context, want backend.Lease) (backend.Lease, error) {
			got, err := f.Backend.Acquire(ctx, want)
			if err == nil {
				context.AfterFunc(ctx, func() { _ = f.Backend.Release(context.Background(), got) })
			}
			return got, err
		}
	}},
	{fault: "one error value for all refusals of a key", id: modelCase, plant: func(f *faultyBackend) {
		var byKey sync.Map
		f.onRefusal(func(_ context.Context, want backend.Lease, err error) (backend.Lease, error) {
			shared, _ := byKey.LoadOrStore(want.Key, new(backend.Error))
			*shared.(*backend.Error) = backend.Error{Op: "acquire", Key: want.Key, Node: time.Now().String(), Err: backend.ErrHeld}
			return backend.Lease{}, shared.(*backend.Error)
		})
	}},
}

func TestAFailedSequenceIsShrunkToAFewCalls(t *testing.T) {
	for seed := range uint64(effort.Rounds(20)) {
		h := faultyHarness(func(f *faultyBackend) {
			skipsEarlyRenewals(f)
			// Fill in no receipt. It would show the same bug under another law, and the search reports
			// whichever sequence fails first.
			f.release = func(ctx context.Context, held backend.Lease) error {
				return f.Backend.Release(valuelessContext{ctx}, held)
			}
		})
		h.Seed = seed + 1
		out := recordCase(t, h, modelCase).String()
		calls := regexp.MustCompile(`(?m)^ +\d+\. at `).FindAllString(out, -1)
		renews := strings.Contains(out, "Renew by") && strings.Contains(out, "part of law 1, exclusion")
		if len(calls) < 3 || len(calls) > 5 || !renews {
			t.Errorf("seed %d: want a grant, a Renew and a rival's grant or a Revoke, and hardly any other call:\n%s", h.Seed, out)
		}
	}
}

// Each of these backends is unusual but correct, so the model must accept it.
func TestTheModelAllowsWhatTheContractAllows(t *testing.T) {
	effort.Full(t, "the model on unusual backends")
	const fixed = 700 * time.Millisecond
	stalling := hookLayer(func(ctx context.Context, c backend.Call) (backend.Reply, error) {
		pause := func() { time.Sleep(time.Duration(rand.N(5)/4) * rand.N(2*time.Second)) }
		pause()
		defer pause()
		return c.Next(ctx)
	})
	stalls := faultyHarness(nil)
	stalls.New = func(t testing.TB) backend.Backend { return stalling(newMemory(t)) }
	late := faultyHarness(func(f *faultyBackend) {
		f.rewriteStoredTTL(func(ttl time.Duration) time.Duration { return ttl + ttl/4 + 5*time.Second })
	})
	late.Late = 5 * time.Second
	clockless := twoStepHarness(twoStepFlaw{observedExpiry: true, poll: 20 * time.Millisecond})
	clockless.ObservedExpiry = true
	for name, h := range map[string]suite.Harness{
		"stalls before and after calls": stalls,
		"frees keys late":               late,
		"has no tokens":                 {Around: stalls.Around, New: newUnfenced, Unfenced: true},
		"has no clock":                  clockless,
		"takes only short terms":        {Around: stalls.Around, New: newShortTTLBackend},
		"is a cas store":                casHarness(""),
		"is a cas store without clock":  withObservedExpiry(casHarness("has no clock")),
		"grants shorter, fixed terms": faultyHarness(func(f *faultyBackend) {
			f.rewriteAcquires(func(want backend.Lease) backend.Lease {
				want.TTL = min(want.TTL, fixed)
				return want
			}, func(_, got backend.Lease) backend.Lease { return got })
			f.renew = func(ctx context.Context, held backend.Lease) error {
				if held.TTL > fixed {
					return errors.New("the term is fixed")
				}
				return f.Backend.Renew(ctx, held)
			}
			f.transfer = func(ctx context.Context, from, to backend.Lease) (backend.Lease, error) {
				to.TTL = min(to.TTL, fixed)
				return f.Backend.Transfer(ctx, from, to)
			}
		}),
	} {
		t.Run(name, func(t *testing.T) {
			for range effort.Rounds(10) {
				if r := recordCase(t, h, modelCase); r.failed || r.skipped {
					t.Fatal(r)
				}
			}
		})
	}
}

func withObservedExpiry(h suite.Harness) suite.Harness {
	h.ObservedExpiry = true
	return h
}

func TestTheModelsAllowAFullStore(t *testing.T) {
	for _, id := range []string{modelCase, "store/model"} {
		r := recordRun(t, func(t testing.TB) { suite.Check(t, casHarness("has room for 20 records"), id) })
		if r.failed || r.skipped {
			t.Errorf("case %s:\n%s", id, r)
		}
	}
}

func TestModelAllowsLongLeasesToExpireLate(t *testing.T) {
	h := faultyHarness(func(f *faultyBackend) {
		f.rewriteStoredTTL(func(ttl time.Duration) time.Duration { return 10 * ttl })
	})
	if r := recordCase(t, h, modelCase); r.failed || r.skipped {
		t.Error(r)
	}
}

func TestLateExpiryFailureSuggestsHarnessLate(t *testing.T) {
	h := faultyHarness(func(f *faultyBackend) {
		f.rewriteStoredTTL(func(ttl time.Duration) time.Duration { return ttl + time.Minute })
	})
	for seed := range uint64(effort.Rounds(10)) {
		h.Seed = seed + 1
		if r := recordCase(t, h, modelCase); !r.failed || !strings.Contains(r.String(), "Harness.Late") {
			t.Errorf("seed %d:\n%s", h.Seed, r)
		}
	}
}
