package suite

import (
	"strings"
	"testing"
	"time"
)

// The functions in this file let package selftest run single cases and override internal settings.

// IDs returns the ids of the cases that apply to every backend, in the order of backendChecks.
func IDs() []string {
	var ids []string
	for _, c := range backendChecks() {
		ids = append(ids, c.id)
	}
	return ids
}

// AllowanceIDs returns the ids of the cases that share one time allowance, in running order.
func AllowanceIDs() []string {
	var ids []string
	for _, c := range append(storeChecks(), backendChecks()...) {
		if c.needs&runWithinAllowance != 0 {
			ids = append(ids, c.id)
		}
	}
	return ids
}

// Rule returns the rule of a case.
func Rule(id string) string { return checkByID(id).rule }

// Check runs one backend or store case against tb, which may be a recorder. It returns the case's
// "would pass" note for the report: a mistake that the case could not have found.
func Check(tb testing.TB, h Harness, id string) (wouldPass string) {
	var o outcome
	checkByID(id).runTrials(tb, h.withDefaults(), &o)
	return o.Seen.WouldPass
}

func checkByID(id string) check {
	for _, c := range append(storeChecks(), backendChecks()...) {
		if c.id == id {
			return c
		}
	}
	panic("no case " + id)
}

// Law returns the number of the law that a case is a part of.
func Law(id string) int { return checkByID(id).law }

// NeedsFaults reports whether a case needs faults of the harness.
func NeedsFaults(id string) bool { return checkByID(id).needs&needAnyFault != 0 }

// WithStalls returns a harness that calls longest instead of measuring the machine's stalls.
func WithStalls(h Harness, longest func() time.Duration) Harness {
	h.stall = longest
	return h
}

// WithDeadline sets the run's deadline, which Run normally derives from go test's time-out.
func WithDeadline(h Harness, at time.Time) Harness {
	h.deadline = at
	return h
}

// WithHangLimit sets the real time after which a case is abandoned.
func WithHangLimit(h Harness, limit time.Duration) Harness {
	h.hangLimit = limit
	return h
}

// Forecast measures the backend. It returns the harness with those measurements, and the estimated
// time of running all cases one after the other.
func Forecast(tb testing.TB, h Harness) (Harness, time.Duration) {
	h = h.withDefaults()
	var o outcome
	paceCheck.runTrials(tb, h, &o)
	h.pace = o.pace
	return h, h.estimate(append(storeChecks(), backendChecks()...), 1)
}

// TimeOf returns the estimated duration of one case. h must come from Forecast.
func TimeOf(h Harness, id string) time.Duration { return h.timeOf(checkByID(id)) }

// RunCutOff is like Run, but simulates a time-out after the case named last. h needs an Around.
func RunCutOff(t *testing.T, h Harness, last string) {
	h = h.withDefaults()
	r := &runner{h: h, report: newReport(t, h)}
	r.h.Around = func(t *testing.T, run func(*testing.T)) {
		h.Around(t, run)
		if strings.HasSuffix(t.Name(), last) {
			r.h.deadline = time.Now()
		}
	}
	r.runAll(t)
	r.end(t)
}

// StoreRules returns the rule of each case of a store, by its id.
func StoreRules() map[string]string {
	rules := make(map[string]string)
	for _, c := range storeChecks() {
		rules[c.id] = c.rule
	}
	return rules
}
