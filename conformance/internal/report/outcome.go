package report

import (
	"fmt"
	"time"
)

// Result is the result of a case or a law. Its values appear in the JSON report.
type Result string

const (
	Held              Result = "held"
	Broken            Result = "broken"
	NotChecked        Result = "not checked"
	NotApplicable     Result = "not applicable" // the feature is missing, or the fault can't happen
	heldInPart        Result = "held in part"   // a law with unchecked cases, but no failed one
	enforcedElsewhere Result = "elsewhere"      // a law that no case of a backend can check
)

// Finding is the result of a case, with the reason if it was not judged. Zero means no finding.
type Finding struct {
	Result Result `json:"result"`
	Why    string `json:"why,omitempty"`
	Lacks  string `json:"not_offered,omitempty"` // the optional feature that the backend lacks
	Needs  string `json:"needs,omitempty"`       // the field that the harness has to set

	Aborted bool `json:"-"` // the case should have been judged, so the run fails
}

// Unchecked returns the finding for a case that was skipped without failing the run.
func Unchecked(why string) Finding { return Finding{Result: NotChecked, Why: why} }

// Aborted returns the finding for a case that should have run but could not, which fails the run.
func Aborted(why string) Finding { return Finding{Result: NotChecked, Why: why, Aborted: true} }

// NotOffered is the finding of a case that needs a feature which the backend lacks.
func NotOffered(feature string) Finding {
	return Finding{Result: NotApplicable, Why: "the backend has no " + feature, Lacks: feature}
}

// NeedsField returns the finding for a case that was skipped because a harness field is unset.
func NeedsField(field string) Finding {
	return Finding{Result: NotChecked, Why: "set " + field, Needs: field}
}

// The reasons for which a case is aborted.
const (
	OutOfTime        = "go test's -timeout left no time"
	Unfinished       = "the run has not ended: it still goes on, has panicked, or was killed"
	SkippedByHarness = "skipped by the harness, which claims what it needs"
	NoClient         = "the harness could not make a client: New or Peer failed"
	FailedOutside    = "a test failed outside the suite's checks, as in a fault or a cleanup of the harness"
	CallHangs        = "a call of the backend hangs or spins"
	AfterHang        = "an earlier case did not end"
	BrokenStore      = "the store breaks a rule of package cas" // later cases would fail alike
)

// BrokenBasic returns the reason for skipping all other cases after the basic case id has failed.
func BrokenBasic(id string) string {
	return "mend " + id + " first, since the other cases rely on its rule and their failures would follow from it"
}

func (f Finding) String() string {
	if f.Lacks != "" {
		return "not offered: " + f.Why
	}
	return string(f.Result) + ": " + f.Why
}

// InReport reports whether the report gives the whole reason why the case was not judged.
func (f Finding) InReport() bool {
	if f.Lacks != "" {
		return f == NotOffered(f.Lacks)
	}
	return !f.Aborted
}

// Outcome is all that a case has found.
type Outcome struct {
	ID   string `json:"id"`
	Rule string `json:"rule"`
	Finding
	Seconds float64 `json:"seconds"`

	Law   int          `json:"-"`
	Broke int          `json:"-"` // the law that was broken; it may differ from Law
	Seen  Observations `json:"-"`
}

// Observations are the measurements and notes that a case reports besides passing or failing.
type Observations struct {
	Works        string        // a feature that works, although the harness does not claim it
	Advice       string        // a likely mistake of the harness
	Warning      string        // behaviour that the contract advises against
	WouldPass    string        // a violation of the case's law that would go undetected, and why
	HandOver     time.Duration // the time from a Release to the waiter's grant, if measured
	Progress     *LoadFigures
	Term, Park   time.Duration // the longest term and park that were seen to last
	Size         Size
	LockError    string // an error that would make Lock fail, although no fault was injected
	ExceedsFloor bool   // a grant had a larger token than its floor required
	IgnoresClock bool   // Faults.MoveClock passed the end of a lease, and was not seen to end it
	TwoClients   bool   // the case had a second client of the store
	LostKey      string // how a Release reports a key that the store has lost
}

// forLaw returns the case's outcome for the given law, or nil if the case says nothing about it. A
// case that broke another law ended early, so the law that it tests counts as not checked.
func (o *Outcome) forLaw(law int) *Outcome {
	switch {
	case o.Result == Broken && o.Broke == law, o.Result != Broken && o.Law == law:
		return o
	case o.Law == law:
		seen := *o
		seen.Finding = Unchecked(fmt.Sprintf("a case ended at a breach of law %d", o.Broke))
		return &seen
	}
	return nil
}

// LoadFigures measure idle time, fairness and call rate under one workload.
type LoadFigures struct {
	Load  string  `json:"load"`
	Idle  float64 `json:"idle"`             // a fraction from 0 to 1
	Share float64 `json:"worst_share"`      // a fraction from 0 to 1
	Calls float64 `json:"calls_per_second"` // backend calls, not network requests
	Lost  int     `json:"lost_locks"`
}
