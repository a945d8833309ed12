package report

import (
	"cmp"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"
)

// String is the report for people: one page, to be put beside a release.
func (r *Report) String() string {
	var b strings.Builder
	subject := cmp.Or(r.Backend, "a backend")
	if r.Store != "" {
		subject += " on " + r.Store
	}
	fmt.Fprintf(&b, "conformance of %s: %s\n\n", subject, r.headline())
	r.origin(&b)
	r.printLaws(&b)
	printProgress(&b, r.Progress)
	for _, s := range r.Unclaimed {
		fmt.Fprintf(&b, "\n  not claimed, and seen to work: %s", s)
	}
	for _, s := range r.Warnings {
		fmt.Fprintf(&b, "\n  WARNING: %s", s)
	}
	if i := slices.IndexFunc(r.runs, func(o *Outcome) bool { return o.Result == Broken }); r.Broken > 1 {
		fmt.Fprintf(&b, "\n  begin with %s, the simplest case that failed: the other failures may follow from it", r.runs[i].ID)
	}
	fmt.Fprintf(&b, "\n  %d cases kept, %d broken, %d not checked", r.Held, r.Broken, r.NotChecked)
	if r.NotOffered > 0 {
		fmt.Fprintf(&b, ", %d not offered", r.NotOffered)
	}
	if impossible := r.NotApplied - r.NotOffered; impossible > 0 {
		fmt.Fprintf(&b, ", %d not applicable", impossible)
	}
	if r.NotRun > 0 {
		fmt.Fprintf(&b, ", %d not run", r.NotRun)
	}
	fmt.Fprintf(&b, "; %.1f s, seed %d", r.Seconds, r.Seed)
	if r.Badge != "" {
		fmt.Fprintf(&b, "\n  for a README: %s", r.Badge)
	}
	return b.String()
}

// printLaws writes the verdicts. Of a run that ended early at a failure it writes only the broken
// laws, so that the failure stays on the reader's screen.
func (r *Report) printLaws(b *strings.Builder) {
	endedEarly := r.Verdict == saysBroken && r.Incomplete != "" && r.mostlyMissed()
	for _, v := range r.Laws {
		if !endedEarly || v.Says == saysBroken {
			v.print(b, r.Incomplete)
		}
	}
	if endedEarly {
		fmt.Fprintf(b, "  %-11s  the other laws\n", strings.ToUpper(saysNotChecked))
	}
}

// origin says what was tested, and how.
func (r *Report) origin(b *strings.Builder) {
	handOver := "not measured"
	if r.HandOver > 0 {
		handOver = time.Duration(r.HandOver*float64(time.Second)).Round(time.Microsecond).String() + " from a Release to a waiter"
	}
	late := r.Late + " late"
	if r.Observed {
		late += ", counted from when a client first sees them"
	}
	needs := strings.Join(r.Needs, ", ")
	if strings.Contains(needs, "Faults.") {
		needs += " (or name a fault that can't happen in Faults.NotApplicable)"
	}
	var advice string
	if r.Verdict == saysBroken {
		advice = r.Advice
	}
	for _, line := range [][2]string{
		{"advice", advice},
		{"yet to set", needs},
		{"not offered", strings.Join(r.Lacks, ", ")},
		{"backend", strings.TrimSpace(r.Package + " " + r.Version)},
		{"store", strings.TrimSpace(r.StorePackage + " " + r.StoreVersion)},
		{"server", cmp.Or(r.Server, "not named (Harness.Server)")},
		{"suite", "distmutex " + r.Suite},
		{"tested", r.Began.UTC().Format(time.DateOnly) + ", with terms of " + r.Term + " that may end " + late},
		{"clients", r.clients()},
		{"longest", r.longest()},
		{"size", r.Size.String()},
		{"lost key", cmp.Or(r.LostKey, saysNotChecked)},
		{"faults", cmp.Or(strings.Join(r.Faults, ", "), "none")},
		{"can't happen", strings.Join(r.Impossible, ", ")},
		{"hand-over", handOver},
	} {
		if line[1] != "" {
			fmt.Fprintf(b, "  %-13s%s\n", line[0], line[1])
		}
	}
	b.WriteString("\n")
}

// clients says whether the cases had two clients of the store.
func (r *Report) clients() string {
	switch {
	case r.TwoClients:
		return "two"
	case r.Held+r.Broken == 0:
		return ""
	}
	return "one: whether two clients exclude each other was NOT CHECKED. Set Harness.Peer to a function that returns a second client of the store"
}

// longest says up to which length terms and parks were seen to last.
func (r *Report) longest() string {
	if slices.Contains(r.Lacks, ExpiryFeature) {
		return ""
	}
	text := checkedUpTo("terms", r.LongestTerm)
	if !slices.Contains(r.Lacks, "Parker") {
		text += ", " + checkedUpTo("parks", r.LongestPark)
	}
	return text
}

func checkedUpTo(what string, seconds float64) string {
	d := time.Duration(seconds * float64(time.Second))
	switch {
	case d == 0:
		return "long " + what + " not checked"
	case d%time.Hour == 0:
		return fmt.Sprintf("%s checked up to %dh", what, d/time.Hour)
	}
	return fmt.Sprintf("%s checked up to %v", what, d)
}

// print writes the law and its details. It does not repeat the reason that the headline gives.
func (v *verdict) print(b *strings.Builder, inHeadline string) {
	fmt.Fprintf(b, "  %-11s  %2d %-15s  %s\n", strings.ToUpper(v.Says), v.Law, v.Name, v.Text)
	detail := func(text string) { fmt.Fprintf(b, "%35s%s\n", "", text) }
	switch {
	case v.Says == saysBroken:
		for _, o := range v.Cases {
			if o.Result == Broken {
				detail(o.ID + ": " + o.Rule)
			}
		}
	case v.Says == saysNotOffered, v.Says == saysElsewhere:
		detail(v.Why)
	case v.missed() == 0:
	case v.Why == inHeadline:
		detail(v.coverage())
	default:
		detail(v.coverage() + "; for the rest: " + v.Why)
	}
	if len(v.WouldPass) > 0 {
		detail("would pass: " + strings.Join(v.WouldPass, "; "))
	}
}

// Pointer is one line that gives the verdict, and says where the report is.
func (r *Report) Pointer() string {
	text := r.headline()
	if len(r.Warnings) > 0 {
		text += ", with a WARNING"
	}
	return text + "; the report is above this list"
}

func (r *Report) headline() string {
	switch {
	case r.Verdict == saysKept:
		return "the contract is " + r.kept()
	case r.Verdict == saysBroken && r.Incomplete == "":
		return "the contract is BROKEN"
	case r.Verdict == saysBroken:
		return fmt.Sprintf("the contract is BROKEN, %s: %s", r.coverage(), r.Incomplete)
	case r.Held == 0:
		return "INCOMPLETE, nothing was checked: " + r.Incomplete
	}
	return fmt.Sprintf("INCOMPLETE, %s: %s", r.coverage(), r.Incomplete)
}

// kept is the verdict of a run that passed, with the limits that a user of the backend has to know.
func (r *Report) kept() string {
	text := saysKept
	for _, feature := range []string{TokensFeature, ExpiryFeature} {
		if slices.Contains(r.Lacks, feature) {
			text += ", without " + feature
		}
	}
	if r.missed() > 0 {
		text += ", " + r.coverage()
	}
	return text
}

// badge is an image for a README that leads to this page.
func (r *Report) badge() string {
	says := r.kept()
	color := "brightgreen"
	switch {
	case r.Verdict == saysBroken, r.Held == 0:
		return ""
	case r.Verdict == saysIncomplete:
		says = saysIncomplete + ", " + r.coverage()
		color = "orange"
	case r.missed() > 0:
		color = "green"
	}
	label := "distmutex contract"
	return fmt.Sprintf("[![%s: %s](https://img.shields.io/badge/%s-%s-%s)](%s)",
		label, says, url.PathEscape(label), url.PathEscape(says), color, fileName(r.Test+".txt"))
}

func printProgress(b *strings.Builder, all []LoadFigures) {
	if len(all) == 0 {
		return
	}
	fmt.Fprintf(b, "\n  %-26s %9s %12s %8s %11s\n", "progress under load", "idle lock", "worst share", "calls/s", "lost locks")
	for _, f := range all {
		fmt.Fprintf(b, "  %-26s %7.0f %% %10.0f %% %8.1f %11d\n", f.Load, 100*f.Idle, 100*f.Share, f.Calls, f.Lost)
	}
}
