package selftest_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/cas"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/conformance/internal/suite"
	"github.com/distmutex/distmutex/internal/testing/effort"
)

// misconfiguredHarnesses have correct backends, but each lacks a field.
var misconfiguredHarnesses = map[string]struct {
	h     suite.Harness
	says  string
	fails bool                 // the missing field makes the run fail, rather than just check less
	mend  func(*suite.Harness) // fixes h; nil if another test runs the fixed harness
}{
	"Unfenced": {
		h: suite.Harness{New: newUnfenced}, says: "set Harness.Unfenced", fails: true,
		mend: func(h *suite.Harness) { h.Unfenced = true },
	},
	"NoExpiry": {
		h: faultyHarness(neverExpires), says: "set Harness.NoExpiry", fails: true,
		mend: func(h *suite.Harness) { h.NoExpiry = true },
	},
	"ObservedExpiry": {
		h: twoStepHarness(twoStepFlaw{observedExpiry: true, poll: 20 * time.Millisecond}), says: "set Harness.ObservedExpiry", fails: true,
		mend: func(h *suite.Harness) { h.ObservedExpiry = true },
	},
	"Late": {
		h: harnessWithStoredTTL(func(ttl time.Duration) time.Duration { return ttl + 4500*time.Millisecond }), says: "set Harness.Late to 5s", fails: true,
		mend: func(h *suite.Harness) { h.Late = 5 * time.Second },
	},
	"Late, by less than Term": {
		h: editedHarness(harnessWithStoredTTL(func(ttl time.Duration) time.Duration { return min(ttl+800*time.Millisecond, backend.MaxTTL) }),
			func(h *suite.Harness) { h.Term = time.Second }), says: "next step set Harness.Late to 2s",
		mend: func(h *suite.Harness) { h.Late = 2 * time.Second },
	},
	"Late, for a coarse clock": {
		h: casHarness("has a very coarse clock"), says: "set Harness.Late", fails: true,
		mend: func(h *suite.Harness) { h.Late = 5 * time.Second },
	},
	"Term": {
		h: harnessWithStoredTTL(func(ttl time.Duration) time.Duration { return max(ttl, 5*time.Second) }), says: "set Harness.Term to 5s", fails: true,
		mend: func(h *suite.Harness) { h.Term = 5 * time.Second },
	},
	"Peer": {
		h: editedHarness(fullHarness(), func(h *suite.Harness) { h.Peer = nil }), says: "Harness.Peer",
		mend: func(h *suite.Harness) { h.Peer = fullHarness().Peer },
	},
	"Wakes": {
		h: suite.Harness{New: newSlowWakeBackend}, says: "Harness.Wakes",
		mend: func(h *suite.Harness) { h.Wakes = true },
	},
	"NotApplicable": {
		h: editedHarness(fullHarness(), func(h *suite.Harness) { h.Faults.NotApplicable = nil }), says: "Faults.NotApplicable",
		mend: func(h *suite.Harness) { h.Faults.NotApplicable = []string{"Minority"} },
	},
	"Term without a unit": {
		h: suite.Harness{New: newMemory, Term: 2}, says: "set Harness.Term to a valid term", fails: true,
	},
	"nil Peer": {
		h:    suite.Harness{New: newMemory, Peer: func(testing.TB, backend.Backend) backend.Backend { return nil }},
		says: "New or Peer failed", fails: true,
	},
	"unreachable backend": {h: suite.Harness{New: newUnreachable}, says: "check that the server runs", fails: true},
	"unreachable store":   {h: suite.Harness{New: emptyStore{backend.ErrUnavailable}.open}, says: "check that the server runs", fails: true},
	"Disconnect": {
		h: editedHarness(fullHarness(), func(h *suite.Harness) {
			h.Faults.Disconnect = func(testing.TB, backend.Backend) func() { return func() {} }
		}), says: "Faults.Disconnect does nothing", fails: true,
	},
	"Pause": {
		h: editedHarness(fullHarness(), func(h *suite.Harness) {
			h.Faults.Pause = func(testing.TB, backend.Backend) func() { return func() {} }
		}), says: "Faults.Pause does nothing", fails: true,
		mend: func(h *suite.Harness) { h.Faults.Pause = fullHarness().Faults.Pause },
	},
}

func harnessWithStoredTTL(of func(time.Duration) time.Duration) suite.Harness {
	return faultyHarness(func(f *faultyBackend) { f.rewriteStoredTTL(of) })
}

func editedHarness(h suite.Harness, edit func(*suite.Harness)) suite.Harness {
	edit(&h)
	return h
}

func newUnreachable(testing.TB) backend.Backend {
	return withAroundHook(memory.New(nil), func(context.Context, backend.Call) (backend.Reply, error) {
		return backend.Reply{}, backend.ErrUnavailable
	})
}

// emptyStore shows no record, and returns err from each call.
type emptyStore struct{ err error }

func (s emptyStore) Get(context.Context, string) (cas.Entry, error) { return cas.Entry{}, s.err }

func (s emptyStore) Swap(context.Context, string, string, []byte) (string, error) { return "1", s.err }

func (s emptyStore) open(t testing.TB) backend.Backend {
	b, err := cas.New(s, nil)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

func (s emptyStore) peer(t testing.TB, _ backend.Backend) backend.Backend { return s.open(t) }

// withScaledTerms returns a harness whose store multiplies each term by factor.
func withScaledTerms(factor time.Duration) suite.Harness {
	return harnessWithStoredTTL(func(ttl time.Duration) time.Duration { return min(factor*ttl, backend.MaxTTL) })
}

// newSlowWakeBackend returns a backend whose Wait returns 2 ms late, as fast polling would.
func newSlowWakeBackend(testing.TB) backend.Backend {
	return withAroundHook(memory.New(nil), func(ctx context.Context, c backend.Call) (backend.Reply, error) {
		if c.Wait {
			defer time.Sleep(2 * time.Millisecond)
		}
		return c.Next(ctx)
	})
}

// misconfiguredGuest returns the named misconfigured harness, or its fixed form for "NAME mended".
func misconfiguredGuest(name string) suite.Harness {
	field, mended := strings.CutSuffix(name, " mended")
	if mended {
		return editedHarness(misconfiguredHarnesses[field].h, misconfiguredHarnesses[field].mend)
	}
	return misconfiguredHarnesses[field].h
}

// reportText extracts the conformance report from a child process's output, as one line.
func reportText(output string) string {
	_, report, _ := strings.Cut(output, "conformance of ")
	report, _, _ = strings.Cut(report, " cases kept, ")
	return strings.Join(strings.Fields(report), " ")
}

func TestReportNamesTheFieldToSet(t *testing.T) {
	effort.Full(t, "the suite with harnesses that lack a field")
	for field, m := range misconfiguredHarnesses {
		t.Run(field, func(t *testing.T) {
			out, passed := runSuiteInChild(t, field)
			if passed == m.fails || !strings.Contains(reportText(out), m.says) || strings.Contains(out, "broken rule") {
				t.Errorf("passed: %v, want %v, %q in the report, and no broken rule\n%s", passed, !m.fails, m.says, out)
			}
			if m.mend == nil {
				return
			}
			out, passed = runSuiteInChild(t, field+" mended")
			if head := reportText(out); !passed || strings.Contains(head, m.says) || !strings.Contains(head, "the contract is kept") {
				t.Errorf("the advice does not help\n%s", out)
			}
		})
	}
}

func TestReportWarnsIfThePeerUsesAnotherStore(t *testing.T) {
	for _, name := range []string{"stranger", "other store"} {
		out, _ := runCasesInChild(t, "/^(harness|exclusion|store)$/^(one-holder|newest)$", name)
		if want := "check that Harness.Peer returns a client of the same store"; !strings.Contains(reportText(out), want) {
			t.Errorf("it does not say %q\n%s", want, out)
		}
	}
}

func TestWrongTTLUnitIsReportedAsABackendBug(t *testing.T) {
	for _, name := range []string{"times 30", "times 1000"} {
		out, passed := runCasesInChild(t, "/^(harness|term)$/^ends$", name)
		if head := reportText(out); passed || !strings.Contains(head, "BROKEN") || !strings.Contains(head, "check the unit") {
			t.Errorf("%s passed: %v, want a broken contract and advice on the unit\n%s", name, passed, out)
		}
	}
}
