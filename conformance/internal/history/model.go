package history

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"sort"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/distmutex/distmutex/backend"
)

// keyState is the state of one key in the model of the contract.
type keyState struct {
	holder           string        // empty if the key is free
	token            backend.Token // the holder's token, or zero if no caller has seen it
	maxToken         backend.Token // the largest token that a caller has seen
	doneUnknownCalls uint64        // a bit for each finished call with an unknown outcome
}

// modelStep is one input of the model: a call, or the expiry of a lease.
type modelStep struct {
	*Call
	isExpiry bool   // the step is the expiry of the owner's lease, not a call
	optional bool   // the expiry may not have happened
	bit      uint64 // the call's bit in keyState.doneUnknownCalls, if any
	after    uint64 // the bits of the owner's earlier calls, which must be done first
}

// Explain looks for an order of the calls in which each answer obeys the contract. A lease may
// expire once its validity has ended, and a call with an unknown outcome takes effect before its
// owner's next call, or never. The search may be exponential in the number of concurrent calls, so
// it gives up and returns false after a fixed number of steps.
func (h *History) Explain(unfenced bool) (*Violation, bool) {
	ops := h.operations()
	budget := 1_000_000
	gaveUp := false
	model := (&porcupine.NondeterministicModel{
		Init: func() []any { return []any{keyState{}} },
		Step: func(s, in, _ any) []any {
			if budget--; budget < 0 {
				gaveUp = true
				return nil
			}
			return in.(modelStep).nextStates(s.(keyState), unfenced)
		},
	}).ToModel()
	result, info := porcupine.CheckOperationsVerbose(model, ops, 0)
	if gaveUp || result == porcupine.Ok {
		return nil, !gaveUp
	}
	c := firstUnexplainedCall(ops, info.PartialLinearizations())
	return &Violation{
		Text:   fmt.Sprintf("no order of the calls explains all answers; this one is left over: %s, %s", c.verb, c.answerText()),
		owners: []string{c.asked.Owner},
		call:   c,
	}, true
}

// firstUnexplainedCall returns the first call to end that the longest linearization lacks.
func firstUnexplainedCall(ops []porcupine.Operation, orders [][][]int) *Call {
	var longest []int
	for _, o := range orders[0] {
		if len(o) > len(longest) {
			longest = o
		}
	}
	first := -1
	for i, op := range ops {
		if !slices.Contains(longest, i) && (first < 0 || op.Return < ops[first].Return) {
			first = i
		}
	}
	return ops[first].Input.(modelStep).Call
}

// operations builds the linearizability checker's input: the calls of each owner that saw a grant,
// and the expiries of unreleased leases. It omits other owners, whose unseen grants only block the
// key for a while, as is allowed. Event numbers are doubled, so expiries fit between events.
func (h *History) operations() (ops []porcupine.Operation) {
	told := make(map[string]bool)
	for _, c := range h.calls {
		if c.granted() {
			told[c.asked.Owner] = true
		}
	}
	unknownByOwner := make(map[string]uint64)
	bits := 0
	for _, c := range h.calls {
		s := modelStep{Call: c, after: unknownByOwner[c.asked.Owner]}
		op := porcupine.Operation{Call: int64(2 * c.began), Return: int64(2 * c.ended)}
		switch {
		case c.verb == "fault", !told[c.asked.Owner], c.isInvalid(), c.isHint(), c.verb == "renew" && c.isOutcomeUnknown():
			continue
		case c.isOutcomeUnknown():
			op.Return = math.MaxInt64
			if bits < 64 { // only the first 64 such calls get a bit, and have their order checked
				s.bit = 1 << bits
				bits++
			}
			unknownByOwner[c.asked.Owner] |= s.bit
		}
		op.Input = s
		ops = append(ops, op)
	}
	return append(ops, h.expiryOperations(told)...)
}

// expiryOperations returns an operation for each possible expiry. Any lease may expire after its
// last term. A lease whose grant arrived too late to be valid may also expire between terms.
func (h *History) expiryOperations(told map[string]bool) (ops []porcupine.Operation) {
	released := make(map[string]int)
	from := make(map[string]int) // the first event at which each owner's lease may expire
	sample := make(map[string]*Call)
	var owners []string
	for i, c := range h.calls {
		owner := c.asked.Owner
		switch {
		case c.granted():
			end := h.firstEventFrom(c.got.Until())
			from[owner] = max(from[owner], end)
			if c.ended >= end {
				ops = append(ops, porcupine.Operation{
					Input: modelStep{Call: c, isExpiry: true, optional: true}, Call: int64(2*end - 1), Return: latestExpiry(owner, h.calls[i+1:]),
				})
			}
		case c.verb == "renew" && c.ended > 0 && c.err == nil && from[owner] > 0:
			from[owner] = max(from[owner], h.firstEventFrom(c.asked.Until()))
		case c.verb == "release" && c.ended > 0 && c.err == nil && released[owner] == 0:
			released[owner] = c.ended
		}
		if told[owner] && sample[owner] == nil {
			sample[owner], owners = c, append(owners, owner)
		}
	}
	for _, owner := range owners {
		if from[owner] > len(h.eventTimes) || released[owner] > 0 && from[owner] >= released[owner] {
			continue
		}
		ops = append(ops, porcupine.Operation{
			Input: modelStep{Call: sample[owner], isExpiry: true}, Call: int64(2*from[owner] - 1), Return: math.MaxInt64,
		})
	}
	return ops
}

// latestExpiry returns the last moment at which the owner's lease may expire before its next term.
// If a renewal comes next in calls, that is just before it began; if a grant, when it ended.
func latestExpiry(owner string, calls []*Call) int64 {
	for _, c := range calls {
		switch {
		case c.asked.Owner != owner || c.ended == 0 || c.err != nil:
		case c.granted():
			return int64(2 * c.ended)
		case c.verb == "renew":
			return int64(2*c.began - 1)
		}
	}
	return math.MaxInt64
}

// firstEventFrom returns the first event at or after the given time.
func (h *History) firstEventFrom(end time.Time) int {
	return sort.Search(len(h.eventTimes), func(i int) bool { return !h.eventTimes[i].Before(end) }) + 1
}

// nextStates returns the states that the step may lead to, or none if its answer is wrong.
func (s modelStep) nextStates(now keyState, unfenced bool) []any {
	owner := s.asked.Owner
	if now.doneUnknownCalls&s.after != s.after {
		return nil
	}
	now.doneUnknownCalls |= s.bit
	mine, free := now.holder == owner, now.holder == ""
	without := keyState{maxToken: now.maxToken, doneUnknownCalls: now.doneUnknownCalls}
	switch {
	case s.isExpiry && mine && s.optional:
		return []any{now, without}
	case s.isExpiry && mine:
		return []any{without}
	case s.isExpiry:
		return []any{now}
	case s.isAcquireOrWait():
		return s.statesAfterAcquire(now, mine, free, unfenced)
	case s.verb == "release" && s.isOutcomeUnknown() && mine:
		return []any{now, without}
	case s.verb == "release" && s.isOutcomeUnknown():
		return []any{now}
	case errors.Is(s.err, backend.ErrLost) && !mine:
		return []any{now}
	case errors.Is(s.err, backend.ErrLost) && s.verb == "release":
		return []any{without} // Release freed the key, and its retry found a new owner
	case errors.Is(s.err, backend.ErrLost):
		return nil
	case s.verb == "renew" && mine:
		return []any{now}
	case s.verb == "release" && mine:
		return []any{without}
	case s.verb == "release" && (free || s.asked.Token == 0):
		return []any{now}
	}
	return nil
}

// statesAfterAcquire returns the states that an Acquire or a Wait may lead to.
func (s modelStep) statesAfterAcquire(now keyState, mine, free, unfenced bool) []any {
	next, floor, got := now, s.asked.Token, s.got.Token
	next.holder = s.asked.Owner
	switch {
	case s.isOutcomeUnknown() && free:
		next.token = 0
		return []any{now, next}
	case s.isOutcomeUnknown() && mine:
		if floor > now.token {
			next.token = 0
		}
		return []any{now, next}
	case s.isOutcomeUnknown(), !s.granted() && !mine:
		return []any{now}
	case !s.granted():
		// A quorum may reject a repeated Acquire. The owner is then never used again.
		return []any{keyState{maxToken: now.maxToken, doneUnknownCalls: now.doneUnknownCalls}}
	case !mine && !free:
		return nil
	case unfenced:
		return []any{next}
	case got < floor:
		return nil
	case mine && now.token > 0 && floor <= now.token && got != now.token:
		return nil // a repeated Acquire may change the token only if it asks for a larger one
	case (free || now.token == 0) && got <= now.maxToken:
		return nil
	}
	next.token, next.maxToken = got, max(now.maxToken, got)
	return []any{next}
}
