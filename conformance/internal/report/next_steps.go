package report

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strings"
)

// nextStep is a change of the harness with which the suite would check more.
type nextStep string

const (
	addPeer          nextStep = "Set Harness.Peer to a second client."
	addNetworkFaults nextStep = "Use package faultnet, or without TCP write these faults:"
	addServerFaults  nextStep = "Write these faults, and list one in Faults.NotApplicable only if it can't happen to the store:"
)

const findWhatWouldPass = "To look for what would pass, let each request to a simulated or in-process store take a random time of about a millisecond, " +
	"and fail if its context ends meanwhile. " +
	"Test a server on an idle machine, without -short, and with the -timeout that the suite asks for. " +
	"If the store frees keys only in sweeps, let it sweep once a second, and set Harness.Late to 1s."

const mistakesPerStep = 3

// stepFor returns the advice to print when the given harness field is unset, or "".
func stepFor(field string) nextStep {
	switch fault, isFault := strings.CutPrefix(field, "Faults."); {
	case field == "Harness.Peer":
		return addPeer
	case slices.Contains([]string{"Crash", "Forget", "MoveClock", "Deny", "Minority"}, fault):
		return addServerFaults
	case isFault:
		return addNetworkFaults
	}
	return ""
}

// printNextSteps suggests additions to the harness, with examples of the bugs each would find.
func (r *Report) printNextSteps(p *page) {
	for _, step := range []nextStep{addPeer, addNetworkFaults, addServerFaults} {
		cases := slices.DeleteFunc(slices.Clone(r.outcomes), func(o *Outcome) bool { return stepFor(o.Needs) != step })
		// List the safety laws first.
		slices.SortStableFunc(cases, func(a, b *Outcome) int { return a.Law - b.Law })
		faults := distinctTexts(cases, func(o *Outcome) string { return strings.TrimPrefix(o.Needs, "Faults.") })
		mistakes := distinctTexts(cases, func(o *Outcome) string { return OnlyFoundBy[o.ID] })
		text := fmt.Sprintf("%s %s.", step, strings.Join(faults, ", "))
		if len(mistakes) > 0 {
			text += " They find, for example, " + strings.Join(mistakes[:min(len(mistakes), mistakesPerStep)], "; ") + "."
		}
		if step == addPeer && !r.TwoClients {
			p.writeFact("next step", string(step)+" It finds a lock that excludes only the goroutines of one process.")
		} else if len(cases) > 0 {
			p.writeFact("next step", text)
		}
	}
	if len(distinctTexts(r.outcomes, blindSpotOf)) > 0 {
		p.writeFact("next step", findWhatWouldPass)
	}
}

// vagueness says how little a failed case tells about the cause.
type vagueness int

const (
	fixedCalls  vagueness = iota
	shrunkCalls           // random calls, cut down to those that still fail
	manyCalls             // hundreds of calls, often concurrent
)

// vagueCases has the vagueness of a case, or of all cases of a group, unless it is fixedCalls.
var vagueCases = map[string]vagueness{
	"model":                shrunkCalls,
	"store/model":          shrunkCalls,
	"exclusion/contention": manyCalls,
	"exclusion/abandoned":  manyCalls,
	"exclusion/many-keys":  manyCalls,
	"history":              manyCalls,
	"busy":                 manyCalls,
	"churn":                manyCalls,
	"size":                 manyCalls,
	"progress":             manyCalls,
}

// clearestFailure returns the id of the failed case that says most about the cause: the first of
// the least vague. At least one case must have failed.
func (r *Report) clearestFailure() string {
	var failed []string
	for _, o := range r.outcomes {
		if o.Result == Broken {
			failed = append(failed, o.ID)
		}
	}
	if slices.Contains(failed, "renew/longer") { // term/default runs earlier, but relies on that rule
		failed = slices.DeleteFunc(failed, func(id string) bool { return id == "term/default" })
	}
	rank := func(id string) vagueness { return cmp.Or(vagueCases[id], vagueCases[path.Dir(id)]) }
	return slices.MinFunc(failed, func(a, b string) int { return cmp.Compare(rank(a), rank(b)) })
}
