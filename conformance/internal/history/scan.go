package history

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// hold is one owner's hold of a key, as its client saw it.
type hold struct {
	owner                 string
	requestEvent          int // the event at which the first call began
	grantEvent            int // the event at which the first grant arrived
	releaseEvent          int // the event at which the first Release began, or zero
	firstToken, lastToken backend.Token
	until                 time.Time // the end of its validity, all renewals included
	shared                bool
}

// holds returns the key's holds in the order in which their grants arrived. A grant that arrived
// after the end of its validity does not count.
func (h *History) holds() []*hold {
	asked, of := make(map[string]int), make(map[string]*hold)
	var all []*hold
	for _, c := range h.calls {
		owner := c.asked.Owner
		a := of[owner]
		if c.isAcquireOrWait() && asked[owner] == 0 {
			asked[owner] = c.began
		}
		switch {
		case c.granted() && (a == nil || h.mayBeNewHold(c, a)):
			if a != nil {
				delete(of, owner)
				asked[owner] = c.began
			}
			a = &hold{owner: owner, requestEvent: asked[owner], grantEvent: c.ended, firstToken: c.got.Token, lastToken: c.got.Token, until: c.got.Until(), shared: c.got.Shared && c.asked.Reader}
			if h.timeOf(a.grantEvent).Before(a.until) {
				of[owner], all = a, append(all, a)
			}
		case c.endsHolds:
			for _, a := range all {
				a.releaseEvent = cmp.Or(a.releaseEvent, c.began)
			}
		case a == nil:
		case c.verb == "renew" && !c.isInvalid() && c.asked.Until().Before(a.until):
			a.until = c.asked.Until() // a shorter term may replace a longer one
		case c.granted():
			a.extend(c.got)
		case c.verb == "renew" && c.ended > 0 && c.err == nil:
			a.extend(c.asked)
		case c.verb == "release" && a.releaseEvent == 0 && !c.isInvalid(),
			// A hold also ends if its own owner's Acquire or Wait gets ErrHeld.
			c.isAcquireOrWait() && a.releaseEvent == 0 && errors.Is(c.err, backend.ErrHeld):
			a.releaseEvent = c.began
		}
	}
	slices.SortFunc(all, func(a, b *hold) int { return cmp.Compare(a.grantEvent, b.grantEvent) })
	return all
}

// mayBeNewHold reports whether a repeated grant may be a new hold, with other holders in between.
// The grant must have arrived after the earlier hold a expired, and have a zero or larger token.
func (h *History) mayBeNewHold(grant *Call, a *hold) bool {
	lapsed := !h.timeOf(grant.ended).Before(a.until)
	return lapsed && (grant.got.Token == 0 || grant.got.Token > a.lastToken)
}

func (a *hold) extend(l backend.Lease) {
	a.lastToken = max(a.lastToken, l.Token)
	if end := l.Until(); end.After(a.until) {
		a.until = end
	}
}

// Violation is a breach of the contract in a history, with the owners or the call involved.
type Violation struct {
	Text   string
	Law    int // zero means the law that the case checks
	owners []string
	call   *Call // the call with an impossible answer, if any
}

// Scan looks for overlapping holds and for tokens that are too small, and returns nil if there are
// none. It tries no orders of the calls, so it can handle a long history.
func (h *History) Scan(unfenced bool) *Violation {
	all := h.holds()
	if v := h.findOverlap(all); v != nil || unfenced {
		return v
	}
	for _, c := range h.calls {
		if c.granted() && c.got.Token < c.asked.Token {
			return &Violation{Law: 5, Text: fmt.Sprintf("token %d is below its floor of %d", c.got.Token, c.asked.Token), call: c}
		}
	}
	return findTokenViolation(slices.DeleteFunc(all, func(a *hold) bool { return a.shared }))
}

// findOverlap looks for two owners that held the key at once.
func (h *History) findOverlap(all []*hold) *Violation {
	var current []*hold // the holds that have not ended: one writer, or any number of readers
	for _, b := range all {
		current = slices.DeleteFunc(current, func(a *hold) bool { return !h.beforeEnd(b.grantEvent, a) })
		if len(current) > 0 && !(b.shared && current[0].shared) {
			return &Violation{
				Law:    1,
				Text:   fmt.Sprintf("two held the key at once: one with token %d, the other with %d", current[0].firstToken, b.firstToken),
				owners: []string{current[0].owner, b.owner},
			}
		}
		current = append(current, b)
	}
	return nil
}

// beforeEnd reports whether an event came within a hold's validity, and before its Release began.
func (h *History) beforeEnd(event int, a *hold) bool {
	return h.timeOf(event).Before(a.until) && (a.releaseEvent == 0 || event < a.releaseEvent)
}

// holdEvent is the request, the grant or the release of a hold.
type holdEvent struct {
	at   int
	kind byte // 'a' for the request, 't' for the grant, 'g' for the release
	hold *hold
}

// eventsOf returns the events of all holds, in order.
func eventsOf(all []*hold) []holdEvent {
	var events []holdEvent
	for _, a := range all {
		events = append(events, holdEvent{a.requestEvent, 'a', a}, holdEvent{a.grantEvent, 't', a})
		if a.releaseEvent > 0 {
			events = append(events, holdEvent{a.releaseEvent, 'g', a})
		}
	}
	slices.SortFunc(events, func(a, b holdEvent) int { return cmp.Compare(a.at, b.at) })
	return events
}

// withLargerToken returns the hold that has the larger token. a may be nil.
func withLargerToken(a, b *hold) *hold {
	if a == nil || b.lastToken > a.lastToken {
		return b
	}
	return a
}

// findTokenViolation looks for two holds that share a token, or a token that is too small. A hold's
// token must exceed those of all holds that were granted or ended before it was requested.
func findTokenViolation(all []*hold) *Violation {
	var topGranted, topReleased *hold // the granted and the released hold with the largest token
	before := make(map[*hold]*hold)   // the value of topGranted when each hold was requested
	of := make(map[backend.Token]*hold)
	for _, e := range eventsOf(all) {
		b := e.hold
		switch e.kind {
		case 'a':
			before[b] = topGranted
		case 'g':
			topReleased = withLargerToken(topReleased, b)
		default:
			if a := of[b.firstToken]; a != nil {
				return &Violation{Law: 5, Text: fmt.Sprintf("two holds share the token %d", b.firstToken), owners: []string{a.owner, b.owner}}
			}
			for _, a := range []*hold{before[b], topReleased} {
				if a != nil && a.lastToken >= b.firstToken {
					return &Violation{
						Law:    5,
						Text:   fmt.Sprintf("the token went back: %d, and in a later hold %d", a.lastToken, b.firstToken),
						owners: []string{a.owner, b.owner},
					}
				}
			}
			topGranted, of[b.firstToken] = withLargerToken(topGranted, b), b
		}
	}
	return nil
}
