package report

import (
	"cmp"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"
)

// pageWidth leaves room within 100 columns for the indentation of go test.
const pageWidth = 92

// page is a text of rows, each of which has a label and is wrapped at pageWidth.
type page struct{ strings.Builder }

// writeRow writes the label and the text, unless the text is empty.
func (p *page) writeRow(label, text string) {
	indent := strings.Repeat(" ", len(label))
	for paragraph := range strings.Lines(text) {
		line := label
		for _, word := range strings.Fields(paragraph) {
			if len(line)+len(word) > pageWidth && len(line) > len(indent) {
				fmt.Fprintln(p, strings.TrimRight(line, " "))
				line = indent
			}
			line += word + " "
		}
		fmt.Fprintln(p, strings.TrimRight(line, " "))
		label = indent
	}
}

func (p *page) writeFact(name, text string) { p.writeRow(fmt.Sprintf("  %-13s", name), text) }

// String formats the report to fit on one screen.
func (r *Report) String() string {
	p := new(page)
	subject := cmp.Or(r.LayerName, r.Backend, "a backend")
	if r.Store != "" {
		subject += " on " + r.Store
	}
	headline := "conformance of " + subject + ": " + r.headline()
	if len(headline) > pageWidth { // break the line before the verdict rather than inside it
		headline = strings.Replace(headline, ": ", ":\n", 1)
	}
	p.writeRow("", headline)
	if r.Verdict == verdictBroken && r.LayerName == "" {
		p.writeFact("advice", r.Advice)
	}
	p.WriteString("\n")
	r.printLaws(p)
	printProgress(p, r.Progress)
	p.WriteString("\n")
	for _, s := range r.Warnings {
		p.writeFact("WARNING", s)
	}
	if r.Broken > 1 {
		p.writeFact("begin with", r.clearestFailure()+": the other failures may follow from it")
	}
	if r.Broken == 0 && r.Held > 0 && r.LayerName == "" {
		p.writeFact("next step", r.Advice)
		r.printNextSteps(p)
	}
	r.printLimits(p)
	fmt.Fprintf(p, "  %d cases kept, %d broken, %d not checked, %d not applicable; %.1f s, seed %d",
		r.Held, r.Broken, r.uncheckedCases(), r.NotApplied, r.Seconds, r.Seed)
	return p.String()
}

// printLaws writes a line for each law that concerns the backend. It gives a law's text only if the
// law was fully checked. If a failure ended the run early, it writes only the broken laws.
func (r *Report) printLaws(p *page) {
	endedEarly := r.Verdict == verdictBroken && r.Incomplete != "" && r.mostlyUnchecked()
	for _, v := range r.Laws {
		says, text := verdictInPart, v.coverage()
		switch {
		case v.Says == verdictBroken:
			says, text = v.Says, ""
			for _, o := range v.Cases {
				if o.Result == Broken {
					text += o.ID + ": " + o.Rule + "\n"
				}
			}
		case endedEarly, v.Says == verdictElsewhere, v.Says == verdictNotOffered:
			continue
		case v.Says == verdictNotChecked:
			says = v.Says
		case v.Law == exclusionLaw && !r.TwoClients:
			text += ", with only one client"
		case len(distinctTexts(v.Cases, blindSpotOf)) > 0:
			text += `; see "would pass"`
		case v.uncheckedCases() == 0:
			says, text = v.Says, v.Text
		}
		p.writeRow(fmt.Sprintf("  %-11s  %2d %-13s  ", strings.ToUpper(says), v.Law, v.Name), text)
	}
	if endedEarly {
		p.writeFact("NOT CHECKED", "the other laws")
	}
}

func blindSpotOf(o *Outcome) string { return o.Seen.WouldPass }

// printLimits writes what the backend lacks, and the coverage gaps that printNextSteps omits.
func (r *Report) printLimits(p *page) {
	p.writeFact("would pass", strings.Join(distinctTexts(r.outcomes, blindSpotOf), "; "))
	p.writeFact("not checked", strings.Join(distinctTexts(r.outcomes, func(o *Outcome) string {
		inNextStep := stepFor(o.Needs) != "" && o.Finding == NeedsField(o.Needs)
		if o.Result != NotChecked || o.Aborted || inNextStep {
			return ""
		}
		return o.Why
	}), "; "))
	if len(r.Impossible) > 0 {
		p.writeFact("can't happen", strings.Join(r.Impossible, ", ")+" (waived by the harness, so not tested)")
	}
	if r.hasOutcome(func(o *Outcome) bool { return o.Seen.IgnoresClock }) {
		p.writeFact("clock", "Leases did not follow the clock that Faults.MoveClock sets, or ran out too soon to tell. "+
			"If the backend goes by its clients' clocks, a lock can have two holders. "+
			"A quorum or a monotonic clock looks the same, and is safe.")
	}
	if r.Verdict == verdictKept && !slices.Contains(r.Lacks, ExpiryFeature) {
		longest := checkedUpTo("terms", r.LongestTerm)
		if !slices.Contains(r.Lacks, "Parker") {
			longest += ", " + checkedUpTo("parks", r.LongestPark)
		}
		for _, o := range r.outcomes {
			if o.ID == "longest/term" && o.Result == NotApplicable {
				longest += "; " + o.Why
			}
		}
		p.writeFact("longest", longest)
	}
	p.writeFact("not offered", strings.Join(r.Lacks, ", "))
	p.writeFact("seen to work", strings.Join(r.Unclaimed, "; "))
	p.writeFact("lost key", r.LostKey)
	if r.hasOutcome(func(o *Outcome) bool { return o.Seen.ExceedsFloor }) {
		p.writeFact("floors", "A token was larger than its floor required. The contract allows that, "+
			"but a node of a quorum must reach a floor exactly.")
	}
}

// appendix returns the stored report's last section: what was tested, and how thoroughly.
func (r *Report) appendix() string {
	p := new(page)
	p.writeFact("backend", strings.TrimSpace(r.Package+" "+r.Version))
	p.writeFact("store", strings.TrimSpace(r.StorePackage+" "+r.StoreVersion))
	p.writeFact("server", cmp.Or(r.Server, "not named (Harness.Server)"))
	p.writeFact("suite", "distmutex "+r.Suite+", run on "+r.Began.UTC().Format(time.DateOnly))
	expiry := "checked with a TTL of " + r.Term
	if r.Observed {
		expiry += ", counted from when a client first sees the lease"
	}
	if r.Late != "0s" {
		expiry += "; the store may free a key up to " + r.Late + " later"
	}
	if !slices.Contains(r.Lacks, ExpiryFeature) {
		p.writeFact("expiry", expiry)
	}
	p.writeFact("size", r.Size.String())
	p.writeFact("faults", cmp.Or(strings.Join(r.Faults, ", "), "none"))
	if d := time.Duration(r.HandOver * float64(time.Second)); d > 0 {
		p.writeFact("hand-over", d.Round(time.Microsecond).String()+" from a Release to a waiter")
	}
	return strings.TrimRight("\n\n"+p.String()+"\n"+r.Badge, "\n")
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

// Pointer is one line that gives the verdict, and says where the report is.
func (r *Report) Pointer() string { return r.headline() + "; the report is above this list" }

func (r *Report) headline() string {
	switch len(r.Warnings) {
	case 0:
		return r.verdictText()
	case 1:
		return r.verdictText() + ", with 1 WARNING"
	}
	return fmt.Sprintf("%s, with %d WARNINGS", r.verdictText(), len(r.Warnings))
}

func (r *Report) verdictText() string {
	switch {
	case r.Verdict == verdictKept:
		return "the contract is " + r.passedVerdictText()
	case r.Verdict == verdictBroken && r.Incomplete == "":
		return "the contract is BROKEN"
	case r.Verdict == verdictBroken:
		return fmt.Sprintf("the contract is BROKEN, %s: %s", r.coverage(), r.Incomplete)
	case r.Held == 0:
		return "INCOMPLETE, nothing was checked: " + r.Incomplete
	}
	return fmt.Sprintf("INCOMPLETE, %s: %s", r.coverage(), r.Incomplete)
}

// passedVerdictText is the verdict of a run that passed, with the limits that a user of the backend
// has to know.
func (r *Report) passedVerdictText() string {
	text := verdictKept
	for _, feature := range []string{TokensFeature, ExpiryFeature} {
		if slices.Contains(r.Lacks, feature) {
			text += ", without " + feature
		}
	}
	if r.uncheckedCases() > 0 {
		text += ", " + r.coverage()
	}
	return text
}

// badge returns the Markdown for a README badge that links to the report.
func (r *Report) badge() string {
	says := r.passedVerdictText()
	color := "brightgreen"
	switch {
	case r.Verdict == verdictBroken, r.Held == 0:
		return ""
	case r.Verdict == verdictIncomplete:
		says = verdictIncomplete + ", " + r.coverage()
		color = "orange"
	case r.uncheckedCases() > 0:
		color = "green"
	}
	label := "distmutex contract"
	return fmt.Sprintf("[![%s: %s](https://img.shields.io/badge/%s-%s-%s)](%s)",
		label, says, url.PathEscape(label), url.PathEscape(says), color, fileName(r.Test+".txt"))
}

func printProgress(p *page, all []LoadFigures) {
	if len(all) == 0 {
		return
	}
	fmt.Fprintf(p, "\n  %-26s %9s %12s %8s %11s\n", "progress under load", "idle lock", "worst share", "calls/s", "lost locks")
	for _, f := range all {
		fmt.Fprintf(p, "  %-26s %7.0f %% %10.0f %% %8.1f %11d\n", f.Load, 100*f.Idle, 100*f.Share, f.Calls, f.Lost)
	}
}
