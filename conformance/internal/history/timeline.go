package history

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
)

// shown is how many calls a timeline has at most.
const shown = 50

// window returns the calls that a timeline shows, and how many it leaves out. It shows a short
// history whole, since the harmful call may come from an owner that never held the key. Of a long
// one it shows the last calls, or those up to shortly after a violation, and of the attempts that
// should have had no effect only the first for each term after a call that had one.
func (h *History) window(v *Violation) (calls []*Call, out int) {
	if len(h.calls) <= shown {
		return h.calls, 0
	}
	telling := h.telling(v)
	last := 0
	tried := make(map[time.Duration]bool) // the terms of such attempts
	for _, c := range h.calls {
		switch {
		case c.asked.Owner == "" || telling[c.asked.Owner]:
			clear(tried)
		case !c.asks() || tried[c.asked.TTL]:
			continue
		default:
			tried[c.asked.TTL] = true
		}
		calls = append(calls, c)
		if v == nil || v.call == nil && slices.Contains(v.owners, c.asked.Owner) || v.is(c) {
			last = len(calls)
		}
	}
	last = min(last+5, len(calls))
	calls = calls[max(0, last-shown):last]
	return calls, len(h.calls) - len(calls)
}

// telling are the owners that got the key, or may have. An attempt that was undone
// did not, unless it is unknown what was wrong: then it may be what is left behind.
func (h *History) telling(v *Violation) map[string]bool {
	all := make(map[string]bool)
	granted := make(map[string]bool)
	for _, c := range h.calls {
		owner := c.asked.Owner
		switch {
		case c.verb == "fault":
		case c.granted(), v != nil && slices.Contains(v.owners, owner):
			all[owner], granted[owner] = true, true
		case c.asks() && c.unknown():
			all[owner] = true
		case c.verb == "release" && !c.unknown() && !granted[owner]:
			if v != nil {
				delete(all, owner)
			}
		case !c.asks():
			all[owner] = true
		}
	}
	return all
}

// is reports whether the call is the answer that cannot be.
func (v *Violation) is(c *Call) bool { return v != nil && v.call != nil && v.call.began == c.began }

// names gives each owner a letter, in the order of their first calls: owners are
// secrets, and long.
func (h *History) names() map[string]string {
	names := make(map[string]string)
	for _, c := range h.calls {
		if names[c.asked.Owner] == "" && c.verb != "fault" {
			names[c.asked.Owner] = letters(len(names))
		}
	}
	return names
}

func letters(n int) string {
	name := string(rune('A' + n%26))
	if n >= 26 {
		return letters(n/26-1) + name
	}
	return name
}

// Timeline is the history as a table.
func (h *History) Timeline(v *Violation) string {
	calls, out := h.window(v)
	names, holds := h.names(), h.holds()
	var b strings.Builder
	fmt.Fprintf(&b, "history of the key, in milliseconds; owners are called A, B, …; %d of %d calls are left out\n", out, len(h.calls))
	fmt.Fprintf(&b, "   %9s %9s  %-6s %-3s %-39s %-32s %s\n", "began", "ended", "client", "for", "call", "answer", "who holds then")
	for _, c := range calls {
		if c.verb == "fault" {
			fmt.Fprintf(&b, "   %9s  * %s %s\n", h.since(c.began), c.client, names[c.asked.Owner])
			continue
		}
		mark, ended := "", "never"
		if v.is(c) || v != nil && v.call == nil && slices.Contains(v.owners, c.asked.Owner) {
			mark = ">>"
		}
		if c.ended > 0 {
			ended = h.since(c.ended)
		}
		fmt.Fprintf(&b, "%-3s%9s %9s  %-6s %-3s %-39s %-32s %s\n", mark,
			h.since(c.began), ended, c.client, names[c.asked.Owner], c.question(), c.answer(), h.holding(holds, names, c))
	}
	return strings.TrimRight(b.String(), "\n")
}

// since is when an event was, in milliseconds since the first.
func (h *History) since(event int) string {
	return fmt.Sprintf("%.2f", float64(h.time(event).Sub(h.at[0]).Microseconds())/1000)
}

// holding is who holds the key after a call.
func (h *History) holding(holds []*hold, names map[string]string, c *Call) string {
	at := cmp.Or(c.ended, c.began)
	var who []string
	for _, a := range holds {
		if a.told <= at && h.beforeEnd(at, a) {
			who = append(who, names[a.owner])
		}
	}
	if len(who) > 1 {
		return strings.Join(who, " AND ")
	}
	return strings.Join(who, "")
}
