package history

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

const maxCallsShown = 50

// callsToShow returns the calls for a timeline, and how many it omits. A short history is shown
// whole, since the harmful call may come from an owner that never held the key. A long history is
// cut to its last calls, or to those up to shortly after the violation. In each run of calls
// that should have had no effect, only the first with each request is kept.
func (h *History) callsToShow(v *Violation) (calls []*Call, out int) {
	if len(h.calls) <= maxCallsShown {
		return h.calls, 0
	}
	telling := h.relevantOwners(v)
	last := 0
	tried := make(map[string]bool) // the requests made since the last relevant call
	for _, c := range h.calls {
		switch {
		case c.asked.Owner == "" || telling[c.asked.Owner]:
			clear(tried)
		case c.verb == "fault" || tried[c.requestText()]:
			continue
		default:
			tried[c.requestText()] = true
		}
		calls = append(calls, c)
		if v == nil || v.call == nil && slices.Contains(v.owners, c.asked.Owner) || v.blames(c) {
			last = len(calls)
		}
	}
	last = min(last+5, len(calls))
	calls = calls[max(0, last-maxCallsShown):last]
	return calls, len(h.calls) - len(calls)
}

// relevantOwners returns the owners that got the key, or may have. It includes abandoned attempts
// only if v is nil: the failure's cause is then unknown, and may be an attempt's leftover state.
func (h *History) relevantOwners(v *Violation) map[string]bool {
	all := make(map[string]bool)
	granted := make(map[string]bool)
	for _, c := range h.calls {
		owner := c.asked.Owner
		switch {
		case c.verb == "fault":
		case c.granted(), v != nil && slices.Contains(v.owners, owner):
			all[owner], granted[owner] = true, true
		case c.isAcquireOrWait() && c.isOutcomeUnknown():
			all[owner] = true
		case c.verb == "release" && !c.isOutcomeUnknown() && !granted[owner]:
			if v != nil {
				delete(all, owner)
			}
		case !c.isAcquireOrWait():
			all[owner] = true
		}
	}
	return all
}

// blames reports whether c is the call with the impossible answer.
func (v *Violation) blames(c *Call) bool { return v != nil && v.call != nil && v.call.began == c.began }

// ownerLabels gives each owner a letter, in the order of their first calls. The output shows these
// letters because the Owner strings are secret and long.
func (h *History) ownerLabels() map[string]string {
	names := make(map[string]string)
	for _, c := range h.calls {
		if names[c.asked.Owner] == "" && c.verb != "fault" {
			names[c.asked.Owner] = letterLabel(len(names))
		}
	}
	return names
}

func letterLabel(n int) string {
	name := string(rune('A' + n%26))
	if n >= 26 {
		return letterLabel(n/26-1) + name
	}
	return name
}

// Timeline formats the history as a table.
func (h *History) Timeline(v *Violation) string {
	calls, out := h.callsToShow(v)
	names, holds := h.ownerLabels(), h.holds()
	var b strings.Builder
	fmt.Fprintf(&b, "history of the key, in milliseconds; owners are called A, B, …; %d of %d calls are left out\n", out, len(h.calls))
	fmt.Fprintf(&b, "   %9s %9s  %-6s %-3s %-39s %-32s %s\n", "began", "ended", "client", "for", "call", "answer", "who holds then")
	for _, c := range calls {
		if c.verb == "fault" {
			fmt.Fprintf(&b, "   %9s  * %s %s\n", h.elapsedText(c.began), c.client, names[c.asked.Owner])
			continue
		}
		mark, ended := "", "never"
		if v.blames(c) || v != nil && v.call == nil && slices.Contains(v.owners, c.asked.Owner) {
			mark = ">>"
		}
		if c.ended > 0 {
			ended = h.elapsedText(c.ended)
		}
		fmt.Fprintf(&b, "%-3s%9s %9s  %-6s %-3s %-39s %-32s %s\n", mark,
			h.elapsedText(c.began), ended, c.client, names[c.asked.Owner], c.requestText(), c.answerText(), h.holdersAfter(holds, names, c))
	}
	return strings.TrimRight(b.String(), "\n")
}

// elapsedText formats the time of an event in milliseconds since the first event.
func (h *History) elapsedText(event int) string {
	return fmt.Sprintf("%.2f", float64(h.timeOf(event).Sub(h.eventTimes[0]).Microseconds())/1000)
}

// holdersAfter returns the labels of the owners that hold the key after a call.
func (h *History) holdersAfter(holds []*hold, names map[string]string, c *Call) string {
	at := cmp.Or(c.ended, c.began)
	var who []string
	for _, a := range holds {
		if a.grantEvent <= at && h.beforeEnd(at, a) {
			who = append(who, names[a.owner])
		}
	}
	return strings.Join(who, " AND ")
}
