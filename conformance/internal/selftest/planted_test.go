package selftest_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/conformance/internal/suite"
	"github.com/distmutex/distmutex/internal/testing/effort"
)

// plantedFault is a fault and the case that must find it.
type plantedFault struct {
	fault string
	id    string
	plant func(*faultyBackend)

	defect *simDefect         // a bug for a simStore, used instead of plant
	flaw   *twoStepFlaw       // a bug for a twoStepBackend, used instead of plant
	layer  backend.Middleware // a faulty layer over a faulty link, used instead of plant
}

func (p plantedFault) harness() suite.Harness {
	if p.layer != nil {
		return suite.LayerHarness(p.layer)
	}
	if p.flaw != nil {
		return twoStepHarness(*p.flaw)
	}
	if p.defect != nil {
		return simHarness(*p.defect)
	}
	if p.id == "share/lost" {
		return lostGrantHarness(p.plant)
	}
	return faultyHarness(p.plant)
}

func allPlantedFaults() []plantedFault {
	return slices.Concat(holdFaults, termFaults, renewAndReleaseFaults, tokenFaults, inputFaults, cancelFaults, waitFaults,
		historyFaults, inspectFaults, transferFaults, parkFaults, listFaults, batchFaults, shareFaults, twoStepFaults, lostReplyFaults, lateRequestFaults, cleanupFaults, outageFaults,
		longTermFaults, inFlightFaults, recoveryFaults, receiptFaults, modelFaults, loadFaults, edgeFaults, expiryFaults)
}

func faultyHarness(fault func(*faultyBackend)) suite.Harness {
	open := func(t testing.TB) backend.Backend {
		f := newFaultyBackend(fault)
		if f.close != nil {
			t.Cleanup(f.close)
		}
		return f
	}
	// recordCase creates the synctest bubbles itself, and does not call Around.
	return suite.Harness{Around: synctest.Test, New: open, Wakes: true}
}

func TestPlantedFaults(t *testing.T) {
	effort.Full(t, "the suite on backends with planted faults")
	for _, p := range allPlantedFaults() {
		t.Run(strings.ReplaceAll(p.id, "/", "-")+" finds "+p.fault, func(t *testing.T) {
			r := recordCase(t, p.harness(), p.id)
			if !r.failed || r.skipped {
				t.Fatalf("case %s did not fail\n%s", p.id, r)
			}
			if !strings.HasPrefix(r.firstFailure, "broken rule "+p.id+": "+suite.Rule(p.id)+"\n") {
				t.Errorf("case %s failed without its rule\n%s", p.id, r)
			}
		})
	}
}

// soundHarnessFor returns a correct backend's harness with the faults that the case needs.
func soundHarnessFor(id string) suite.Harness {
	if id == "slow/park" { // the simulated store can't park
		return twoStepHarness(twoStepFlaw{})
	}
	if id == "share/lost" { // the simulated store has no shared leases
		return lostGrantHarness(nil)
	}
	if id == "receipt/lost-reply" { // the simulated store gives no receipts
		return suite.LayerHarness(backend.NewLayer(backend.Hooks{}))
	}
	return simHarness(simDefect{})
}

// The same backends pass without a fault, so the planted faults are what makes the cases fail.
func TestNoFaultPlanted(t *testing.T) {
	for _, id := range suite.IDs() {
		h := faultyHarness(nil)
		if suite.NeedsFaults(id) {
			h = soundHarnessFor(id)
		}
		if r := recordCase(t, h, id); r.failed || r.skipped {
			t.Errorf("case %s:\n%s", id, r)
		}
	}
}

// A harness whose faults do nothing checks nothing. The cases that can detect this must fail.
func TestHarnessFaultsWithoutEffectFail(t *testing.T) {
	h := simHarness(simDefect{})
	nothing := func(testing.TB, backend.Backend) func() { return func() {} }
	h.Faults.LoseReply = func(testing.TB, backend.Backend, backend.Lease) func() bool { return func() bool { return false } }
	h.Faults.LoseReplyAfter = func(testing.TB, backend.Backend, int) func() bool { return func() bool { return false } }
	h.Faults.DelayAfter = h.Faults.LoseReplyAfter
	h.Faults.Hold, h.Faults.Pause, h.Faults.Disconnect = nothing, nothing, nothing
	h.Faults.Deny = nothing
	others := []string{
		"late/prompt", "late/every-request", "late/cancel", "late/own-reply",
		"pause/prompt", "pause/cancel", "pause/own-reply", "disconnect/cancel", "denied/unmarked",
	}
	for _, id := range suite.IDs() {
		if !strings.HasPrefix(id, "lost/") && !slices.Contains(others, id) {
			continue
		}
		if r := recordCase(t, h, id); !r.failed {
			t.Errorf("case %s passes\n%s", id, r)
		}
	}
}

// A backend that mishandles unusual keys must fail only the cases about keys.
func TestKeyHandlingBugFailsOnlyTheKeyCases(t *testing.T) {
	for _, id := range suite.IDs() {
		if suite.NeedsFaults(id) {
			continue
		}
		r := recordCase(t, faultyHarness(func(f *faultyBackend) {
			acquire := f.acquire
			f.acquire = func(ctx context.Context, l backend.Lease) (backend.Lease, error) {
				if strings.Contains(l.Key, "/") {
					return l, errors.New("no such directory")
				}
				return acquire(ctx, l)
			}
		}), id)
		if want := id == "keys/any-bytes" || id == "keys/apart"; r.failed != want {
			t.Errorf("case %s failed: %v, want %v\n%s", id, r.failed, want, r)
		}
	}
}

func TestEveryCaseFindsAFault(t *testing.T) {
	for _, id := range suite.IDs() {
		if !slices.ContainsFunc(allPlantedFaults(), func(p plantedFault) bool { return p.id == id }) {
			t.Errorf("no fault is planted that case %s must find", id)
		}
	}
}

func TestIDsAndRulesAreWellFormed(t *testing.T) {
	ids := suite.IDs()
	for i, id := range ids {
		if slices.Index(ids, id) != i {
			t.Errorf("id %s is used twice", id)
		}
		if strings.Count(id, "/") != 1 || strings.Trim(id, "abcdefghijklmnopqrstuvwxyz-/") != "" {
			t.Errorf("id %q, want group/name in kebab-case", id)
		}
		if law := suite.Law(id); law < 1 || law > 16 {
			t.Errorf("law of %s: %d", id, law)
		}
		if rule := suite.Rule(id); !strings.HasSuffix(rule, ".") || strings.Count(rule, ".") != 1 {
			t.Errorf("rule of %s: %q, want one sentence", id, rule)
		}
	}
}
