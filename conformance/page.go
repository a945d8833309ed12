package conformance

import (
	"cmp"
	"fmt"
	"net/url"
	"strings"
	"time"
)

// String is the report for people: one page, to be put beside a release.
func (r *report) String() string {
	var b strings.Builder
	subject := cmp.Or(r.Backend, "a backend")
	if r.Store != "" {
		subject += " on " + r.Store
	}
	fmt.Fprintf(&b, "conformance of %s: %s\n\n", subject, r.verdict())
	r.origin(&b)
	for _, v := range r.Laws {
		v.print(&b)
	}
	for _, s := range r.Unclaimed {
		fmt.Fprintf(&b, "\n  not claimed, and seen to work: %s", s)
	}
	fmt.Fprintf(&b, "\n  %d cases held, %d broken, %d not checked", r.Held, r.Broken, r.NotChecked)
	if r.NotApplied > 0 {
		fmt.Fprintf(&b, ", %d not applicable", r.NotApplied)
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

// origin says what was tested, and how.
func (r *report) origin(b *strings.Builder) {
	handOver := "not measured"
	if r.HandOver > 0 {
		handOver = time.Duration(r.HandOver*float64(time.Second)).Round(time.Microsecond).String() + " from a Release to a waiter"
	}
	late := r.Late + " late"
	if r.Observed {
		late += ", counted from when a client first sees them"
	}
	for _, line := range [][2]string{
		{"backend", strings.TrimSpace(r.Package + " " + r.Version)},
		{"store", strings.TrimSpace(r.StorePackage + " " + r.StoreVersion)},
		{"server", cmp.Or(r.Server, "not named (Harness.Server)")},
		{"suite", "distmutex " + r.Suite},
		{"tested", r.Began.UTC().Format(time.DateOnly) + ", with terms of " + r.Term + " that may end " + late},
		{"faults", cmp.Or(strings.Join(r.Faults, ", "), "none")},
		{"hand-over", handOver},
	} {
		if line[1] != "" {
			fmt.Fprintf(b, "  %-12s%s\n", line[0], line[1])
		}
	}
	b.WriteString("\n")
}

func (v *verdict) print(b *strings.Builder) {
	fmt.Fprintf(b, "  %-14s  %2d %-15s  %s\n", strings.ToUpper(v.Result), v.Law, v.Name, v.Text)
	switch v.Result {
	case broken:
		for _, o := range v.Cases {
			if o.Result == broken {
				fmt.Fprintf(b, "%38s%s: %s\n", "", o.ID, o.Rule)
			}
		}
	case inPart:
		missed, all := v.count(notChecked)+v.NotRun, len(v.Cases)+v.NotRun
		fmt.Fprintf(b, "%38snot checked in %d of %d cases: %s\n", "", missed, all, v.Why)
	case notChecked, notApplicable, elsewhere:
		fmt.Fprintf(b, "%38s%s\n", "", v.Why)
	}
}

func (r *report) verdict() string {
	kept := "the contract is kept"
	if r.unfenced {
		kept += ", without tokens"
	}
	switch {
	case r.Broken > 0:
		return "the contract is BROKEN"
	case r.Held == 0:
		return "nothing was checked"
	case r.NotChecked+r.NotRun > 0:
		return kept + ", as far as it was checked"
	}
	return kept
}

// badge is an image for a README that leads to this page.
func (r *report) badge() string {
	if r.Broken > 0 || r.Held == 0 || r.NotRun > 0 {
		return ""
	}
	says, color := "kept", "brightgreen"
	if r.unfenced {
		says += " without tokens"
	}
	if r.NotChecked > 0 {
		says, color = fmt.Sprintf("%s in %d of %d cases", says, r.Held, r.Held+r.NotChecked), "green"
	}
	label := "distmutex contract"
	return fmt.Sprintf("[![%s: %s](https://img.shields.io/badge/%s-%s-%s)](%s)",
		label, says, url.PathEscape(label), url.PathEscape(says), color, fileName(r.Test+".txt"))
}
