package suite

import (
	"slices"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/conformance/internal/report"
)

// Faults has the fields of conformance.Faults, which documents them.
type Faults struct {
	LoseReply      func(t testing.TB, b backend.Backend, l backend.Lease) (lost func() bool)
	Hold           func(t testing.TB, b backend.Backend) (deliver func())
	Delay          func(t testing.TB, b backend.Backend, l backend.Lease) (deliver func() bool)
	CutOff         func(t testing.TB, b backend.Backend, answers int) (cut func() bool)
	Pause          func(t testing.TB, b backend.Backend) (resume func())
	Minority       func(t testing.TB, b backend.Backend) (heal func())
	Crash          func(t testing.TB, b backend.Backend) (restart func())
	Forget         func(t testing.TB, b backend.Backend)
	MoveClock      func(t testing.TB, b backend.Backend, by time.Duration)
	NotApplicable  []string
	LoseReplyAfter func(t testing.TB, b backend.Backend, answers int) (lost func() bool)
	DelayAfter     func(t testing.TB, b backend.Backend, answers int) (deliver func() bool)
	Slow           func(t testing.TB, b backend.Backend, by time.Duration) (restore func())
	Disconnect     func(t testing.TB, b backend.Backend) (reconnect func())
	Deny           func(t testing.TB, b backend.Backend) (allow func())
}

// faultOffer names a fault, and says whether the harness has it.
type faultOffer struct {
	needs
	name         string
	offered      bool
	requiresPeer bool
	impliedBy    string // naming this fault in NotApplicable also excludes the offer
}

func (f *Faults) offers() []faultOffer {
	return []faultOffer{
		{needLoseReply, "LoseReply", f.LoseReply != nil, false, ""},
		{needLoseReplyAfter, "LoseReplyAfter", f.LoseReplyAfter != nil, false, "LoseReply"},
		{needHold, "Hold", f.Hold != nil, true, ""},
		{needDelay, "Delay", f.Delay != nil, true, ""},
		{needDelayAfter, "DelayAfter", f.DelayAfter != nil, true, "Delay"},
		{needSlow, "Slow", f.Slow != nil, true, "Hold"},
		{needDisconnect, "Disconnect", f.Disconnect != nil, false, "LoseReply"},
		{needDeny, "Deny", f.Deny != nil, false, ""},
		{needCutOff, "CutOff", f.CutOff != nil, true, ""},
		{needPause, "Pause", f.Pause != nil, false, ""},
		{needMinority, "Minority", f.Minority != nil, false, ""},
		{needCrash, "Crash", f.Crash != nil, false, ""},
		{needForget, "Forget", f.Forget != nil, false, ""},
		{needMoveClock, "MoveClock", f.MoveClock != nil, false, ""},
	}
}

// isImpossible reports whether the harness says that a fault can't happen to the backend.
func (f *Faults) isImpossible(o faultOffer) bool {
	return slices.Contains(f.NotApplicable, o.name) || !o.offered && o.impliedBy != "" && slices.Contains(f.NotApplicable, o.impliedBy)
}

// missing returns the reason why the harness can't cause the faults of a case, or the zero finding.
func (f *Faults) missing(n needs, peer bool) report.Finding {
	for _, k := range f.offers() {
		switch {
		case n&k.needs == 0:
		case f.isImpossible(k):
			return report.Finding{Result: report.NotApplicable, Why: "Faults." + k.name + " can't happen to the backend"}
		case !k.offered:
			return report.NeedsField("Faults." + k.name)
		case k.requiresPeer && !peer:
			return report.NeedsField("Harness.Peer")
		}
	}
	return report.Finding{}
}
