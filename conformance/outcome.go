package conformance

import (
	"fmt"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// result is what became of a case or a law. Its values are those of the JSON report.
type result string

const (
	held          result = "held"
	broken        result = "broken"
	notChecked    result = "not checked"
	notApplicable result = "not applicable" // the backend lacks the feature, or the fault can't happen to it
	inPart        result = "held in part"   // of a law: no case failed, and some were not checked
	elsewhere     result = "elsewhere"      // of a law: no case of a backend
)

// finding is the result of a case, and the reason if it was not judged. The zero value is none.
type finding struct {
	Result result `json:"result"`
	Why    string `json:"why,omitempty"`
	Lacks  string `json:"not_offered,omitempty"` // the optional feature that the backend lacks
	Needs  string `json:"needs,omitempty"`       // the field that the harness has to set

	aborted bool // the case should have been judged, so the run fails
}

func unchecked(why string) finding { return finding{Result: notChecked, Why: why} }

func aborted(why string) finding { return finding{Result: notChecked, Why: why, aborted: true} }

func notOffered(feature string) finding {
	return finding{Result: notApplicable, Why: "the backend has no " + feature, Lacks: feature}
}

// needsField is the finding of a case that the harness could make possible.
func needsField(field string) finding {
	return finding{Result: notChecked, Why: "set " + field, Needs: field}
}

// The reasons for which a case is aborted.
const (
	outOfTime        = "go test's -timeout left no time"
	unfinished       = "the run has not ended: it still goes on, has panicked, or was killed"
	skippedByHarness = "skipped by the harness, which claims what it needs"
	notMade          = "the harness could not make a client: New or Peer failed"
	failedOutside    = "a test failed outside the suite's checks, as in a fault or a cleanup of the harness"
	callHangs        = "a call of the backend hangs or spins"
	afterHang        = "an earlier case did not end"
	brokenStore      = "the store breaks a rule of package cas" // later cases would only repeat that
)

func (f finding) String() string {
	if f.Lacks != "" {
		return "not offered: " + f.Why
	}
	return string(f.Result) + ": " + f.Why
}

// outcome is all that a case has found.
type outcome struct {
	ID   string `json:"id"`
	Rule string `json:"rule"`
	finding
	Seconds float64 `json:"seconds"`

	law     int
	broke   int // the law that a failed case saw broken, which may not be its own
	backend backend.Backend
	seen    observations
	hung    bool // the case did not end
}

// observations are what a case has seen besides its rule.
type observations struct {
	works      string        // a feature that the harness does not claim
	advice     string        // a likely mistake of the harness
	handOver   time.Duration // from a Release to the waiter's grant, if measured
	endless    bool          // a lease did not end with its term
	pace       pace
	progress   *loadFigures
	term, park time.Duration // the longest that were seen to last
	lostKey    string        // what a Release tells of a key that the store has lost
}

// as returns the outcome of a case for a law, or nil if it has none. A case that saw another law
// broken ended before it had checked its own.
func (o *outcome) as(law int) *outcome {
	switch {
	case o.Result == broken && o.broke == law, o.Result != broken && o.law == law:
		return o
	case o.law == law:
		seen := *o
		seen.finding = unchecked(fmt.Sprintf("a case ended at a breach of law %d", o.broke))
		return &seen
	}
	return nil
}
