package interrupt

import (
	"errors"
	"slices"
	"strings"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/mutex"
)

// An acceptedGap is a known limitation: a situation in which a key may stay locked for one TTL
// although nobody holds it. Any other failure in such a run still counts. The function applies
// recognizes the situation by what happened in the run. It does not use request numbers, which vary
// with jitter and scheduling.
type acceptedGap struct {
	name    string
	applies func(*run) bool
}

// acceptedGaps lists the known situations in which an unused key stays locked. They are tried in
// order, and each entry's comment gives the reason. "make long" fails if an entry no longer occurs.
var acceptedGaps = []acceptedGap{
	// The caller gets the error. The session repeats a release that has no answer, but not after
	// Close. If no release arrives, the lock ends with its term (law 10 of doc/dev/design.md). This
	// case occurs with package cas, and with any other client that abandons a request at its
	// deadline.
	{"an Unlock or Close returns an error", func(r *run) bool {
		return slices.Contains(r.unconfirmedCalls, "Unlock") || slices.Contains(r.unconfirmedCalls, "Close")
	}},

	// Redis can reject a late acquire only while it has a tombstone for the owner. The tombstone of
	// a released lease expires, and an expired lease leaves no tombstone. A later acquire is
	// granted, and blocks the key as a crashed holder would.
	{"an acquire arrives over a term late", func(r *run) bool {
		late := r.wire.mostDelayedArrival()
		return r.sc.store.onRedis() && strings.HasSuffix(late.duringCall, "Hold") && late.delay > ttl
	}},

	// Redis measures the duration of a Park from the request's arrival. Sending an absolute end
	// time instead would make MinHold and Export depend on the client's estimate of the server's
	// clock, and so could end them early.
	{"a late park lasts longer by its delay", func(r *run) bool {
		parks := r.sc.minHold || r.row.usesPark
		return parks && r.sc.store.onRedis() && r.longestGap <= r.wire.mostDelayedArrival().delay+2*clientTimeout
	}},

	// These adapters keep the stored format of redsync and redislock, which has no tombstones. Like
	// the original libraries, they make no requests after a call has returned an error.
	{"an adapter talks to Redis itself", func(r *run) bool { return strings.Contains(r.row.name, ".New") }},

	// Without scripts, no command can check a tombstone and set the key in one step.
	{"a late SET on Plain", func(r *run) bool { return r.sc.store.plain && r.wire.mostDelayedArrival().arrives }},

	// If a retry times out, the session assumes overload and pauses for seconds. Meanwhile the key
	// may already be granted to the session, which learns of that only from its next request.
	// It then uses the lock. If too little of the term is left, it releases the lock, and a try is
	// refused in favour of a waiter.
	{"the caller backs off after two faults", func(r *run) bool {
		timesOut := slices.ContainsFunc(r.wire.plan, func(f wireFault) bool { return f.mishap == silentTimeout })
		return len(r.wire.plan) == 2 && timesOut && (r.holderAfterGap == "the program" || r.gapEndsOnRefusal)
	}},
}

// importLostTwoNodes reports whether an Import has failed after faults on two nodes of a quorum. If
// one node has missed the Export and another node fails during the Import, the remaining nodes are
// no majority: see doc/dev/parts/quorum.md.
func (r *run) importLostTwoNodes(call string, err error) bool {
	_, onQuorum := errors.AsType[*backend.QuorumError](err)
	if r.wire == nil || call != "Import" || !onQuorum || !errors.Is(err, mutex.ErrLost) {
		return false
	}
	p := r.wire.plan
	return len(p) == 2 && p[0].request.server != p[1].request.server
}

func acceptedGapFor(r *run) (name string, ok bool) {
	for _, e := range acceptedGaps {
		if e.applies(r) {
			return e.name, true
		}
	}
	return "", false
}
