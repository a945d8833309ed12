package report

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// These are the verdicts on a law, or on the whole run.
const (
	verdictKept       = "kept"
	verdictBroken     = "broken"
	verdictNotOffered = "not offered" // used only for a law
	verdictNotChecked = "not checked" // used only for a law
	verdictElsewhere  = "elsewhere"   // used only for a law
	verdictInPart     = "in part"     // for a law in the text report; the JSON says "kept" instead
	verdictIncomplete = "incomplete"  // used only for the whole run
)

// tally counts cases by their results.
type tally struct {
	Held       int `json:"held"`
	Broken     int `json:"broken"`
	NotChecked int `json:"not_checked"`
	NotRun     int `json:"not_run"`        // left out by -run
	NotApplied int `json:"not_applicable"` // cases that don't apply to the backend
	NotOffered int `json:"not_offered"`    // the part of NotApplied that needs a missing feature
}

func (n *tally) count(o *Outcome) {
	switch o.Result {
	case Held:
		n.Held++
	case Broken:
		n.Broken++
	case NotApplicable:
		n.NotApplied++
	default:
		n.NotChecked++
	}
	if o.Lacks != "" {
		n.NotOffered++
	}
}

func (n tally) uncheckedCases() int { return n.NotChecked + n.NotRun }

func (n tally) mostlyUnchecked() bool { return n.uncheckedCases() > n.Held }

// coverage says how many of the applicable cases were checked.
func (n tally) coverage() string {
	checked := n.Held + n.Broken
	return fmt.Sprintf("%d of %d cases checked", checked, checked+n.uncheckedCases())
}

// lawVerdict is the result of all cases of one law.
type lawVerdict struct {
	Law       int        `json:"law"`
	Name      string     `json:"name"`
	Text      string     `json:"text"`
	Says      string     `json:"verdict"`
	Result    Result     `json:"result"`
	Why       string     `json:"why,omitempty"`        // why the law was not fully checked
	WouldPass []string   `json:"would_pass,omitempty"` // breaches that this run could not find
	Cases     []*Outcome `json:"cases"`
	tally
}

// judge sets the law's verdict from the outcomes of its cases.
func (v *lawVerdict) judge(l law) {
	for _, o := range v.Cases {
		v.count(o)
	}
	v.Result = v.result(l)
	v.Why = cmp.Or(l.whyNoCases, v.reasons())
	lacksFeature := slices.Contains(distinctTexts(v.Cases, func(o *Outcome) string { return o.Lacks }), l.feature)
	switch {
	case v.Result == Broken:
		v.Says = verdictBroken
	case v.Result == enforcedElsewhere:
		v.Says = verdictElsewhere
	case lacksFeature:
		v.Says = verdictNotOffered
		v.Why = NotOffered(l.feature).Why
	case v.Result == NotApplicable:
		v.Says = verdictNotOffered
	case v.mostlyUnchecked(), v.NotRun > 0, slices.ContainsFunc(v.Cases, func(o *Outcome) bool { return o.Aborted }):
		v.Says = verdictNotChecked
	default:
		v.Says = verdictKept
	}
	if v.Says == verdictKept || v.Says == verdictNotChecked && v.NotRun == 0 {
		v.WouldPass = v.blindSpots(l)
	}
}

// blindSpots returns the mistakes that the cases could not have found.
func (v *lawVerdict) blindSpots(l law) []string {
	all := distinctTexts(v.Cases, func(o *Outcome) string {
		if o.Result == NotChecked && !o.Aborted {
			return OnlyFoundBy[o.ID]
		}
		return o.Seen.WouldPass
	})
	if l.blindSpot != "" {
		all = append(all, l.blindSpot)
	}
	return all
}

func (v *lawVerdict) result(l law) Result {
	switch {
	case v.Broken > 0:
		return Broken
	case l.whyNoCases != "":
		return enforcedElsewhere
	case v.Held == 0 && v.uncheckedCases() == 0:
		return NotApplicable
	case v.Held == 0:
		return NotChecked
	case v.uncheckedCases() > 0:
		return heldInPart
	}
	return Held
}

// reasons says why cases were not checked. If all were, it says why cases were not applicable.
func (v *lawVerdict) reasons() string {
	explained := NotChecked
	if v.uncheckedCases() == 0 {
		explained = NotApplicable
	}
	all := distinctTexts(v.Cases, func(o *Outcome) string {
		if o.Result != explained {
			return ""
		}
		return o.Why
	})
	if v.NotRun > 0 {
		all = append(all, leftOutReason)
	}
	return strings.Join(all, "; ")
}

const leftOutReason = "go test's flags left cases out"

// distinctTexts applies text to each outcome, and returns the distinct non-empty results.
func distinctTexts(outcomes []*Outcome, text func(*Outcome) string) []string {
	all := []string{}
	for _, o := range outcomes {
		if s := text(o); s != "" && !slices.Contains(all, s) {
			all = append(all, s)
		}
	}
	return all
}
