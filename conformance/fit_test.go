package conformance_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/conformance"
	"github.com/distmutex/distmutex/internal/effort"
)

// misfits are sound backends whose harnesses lack a field.
var misfits = map[string]struct {
	h     conformance.Harness
	says  string
	fails bool // without the field; otherwise less is checked
	mend  func(*conformance.Harness)
}{
	"Unfenced": {
		h: conformance.Harness{New: newUnfenced}, says: "set Harness.Unfenced", fails: true,
		mend: func(h *conformance.Harness) { h.Unfenced = true },
	},
	"NoExpiry": {
		h: harness(endless), says: "set Harness.NoExpiry", fails: true,
		mend: func(h *conformance.Harness) { h.NoExpiry = true },
	},
	"ObservedExpiry": {
		h: twoSteps(flaw{clockless: true, poll: 20 * time.Millisecond}), says: "set Harness.ObservedExpiry", fails: true,
		mend: func(h *conformance.Harness) { h.ObservedExpiry = true },
	},
	"Late": {
		h: withTerms(func(ttl time.Duration) time.Duration { return ttl + 4500*time.Millisecond }), says: "set Harness.Late to 5s", fails: true,
		mend: func(h *conformance.Harness) { h.Late = 5 * time.Second },
	},
	"Term": {
		h: withTerms(func(ttl time.Duration) time.Duration { return max(ttl, 5*time.Second) }), says: "set Harness.Term to 5s", fails: true,
		mend: func(h *conformance.Harness) { h.Term = 5 * time.Second },
	},
	"Peer": {
		h: edited(whole(), func(h *conformance.Harness) { h.Peer = nil }), says: "Harness.Peer",
		mend: func(h *conformance.Harness) { h.Peer = whole().Peer },
	},
	"Wakes": {
		h: conformance.Harness{New: newSlowToWake}, says: "Harness.Wakes",
		mend: func(h *conformance.Harness) { h.Wakes = true },
	},
	"NotApplicable": {
		h: edited(whole(), func(h *conformance.Harness) { h.Faults.NotApplicable = nil }), says: "Faults.NotApplicable",
		mend: func(h *conformance.Harness) { h.Faults.NotApplicable = []string{"Minority"} },
	},
	"Pause": {
		h: edited(whole(), func(h *conformance.Harness) {
			h.Faults.Pause = func(testing.TB, backend.Backend) func() { return func() {} }
		}), says: "Faults.Pause does nothing", fails: true,
		mend: func(h *conformance.Harness) { h.Faults.Pause = whole().Faults.Pause },
	},
}

func withTerms(of func(time.Duration) time.Duration) conformance.Harness {
	return harness(func(f *faulty) { f.termOf(of) })
}

func edited(h conformance.Harness, edit func(*conformance.Harness)) conformance.Harness {
	edit(&h)
	return h
}

// newSlowToWake has hand-overs that frequent polls could explain.
func newSlowToWake(testing.TB) backend.Backend {
	return around(memory.New(nil), func(ctx context.Context, c backend.Call) (backend.Reply, error) {
		if c.Wait {
			defer time.Sleep(2 * time.Millisecond)
		}
		return c.Next(ctx)
	})
}

// misfitGuest returns the harness of the guest "FIELD" or "FIELD mended".
func misfitGuest(name string) conformance.Harness {
	field, mended := strings.CutSuffix(name, " mended")
	if mended {
		return edited(misfits[field].h, misfits[field].mend)
	}
	return misfits[field].h
}

// reportHead returns the first three lines of the report in the output of a guest.
func reportHead(output string) string {
	_, report, _ := strings.Cut(output, "conformance of ")
	lines := strings.Split(report, "\n")
	return strings.Join(lines[:min(3, len(lines))], "\n")
}

func TestFirstLinesNameTheFieldToSet(t *testing.T) {
	effort.Full(t, "the suite with harnesses that lack a field")
	for field, m := range misfits {
		t.Run(field, func(t *testing.T) {
			out, passed := guest(t, field)
			if passed == m.fails || !strings.Contains(reportHead(out), m.says) || strings.Contains(out, "broken rule") {
				t.Errorf("passed: %v, want %v, %q in the first lines, and no broken rule\n%s", passed, !m.fails, m.says, out)
			}
			out, passed = guest(t, field+" mended")
			if head := reportHead(out); !passed || strings.Contains(head, m.says) || !strings.Contains(head, "the contract is kept") {
				t.Errorf("the advice does not help\n%s", out)
			}
		})
	}
}

func TestPeerOfAnotherStoreIsSuspected(t *testing.T) {
	out, _ := guestCases(t, "/^(harness|exclusion)$/^one-holder$", "stranger")
	if want := "check that Harness.Peer returns a client of the same store"; !strings.Contains(reportHead(out), want) {
		t.Errorf("it does not say %q\n%s", want, out)
	}
}
