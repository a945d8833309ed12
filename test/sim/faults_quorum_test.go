package sim_test

import (
	"slices"

	"github.com/distmutex/distmutex/test/sim"
)

const (
	quorumGo  = "backend/quorum/quorum.go"
	acquireGo = "backend/quorum/acquire.go"
	ballotGo  = "backend/quorum/ballot.go"
	verdictGo = "backend/quorum/verdict.go"
	orderGo   = "backend/quorum/order.go"
	votesGo   = "backend/quorum/votes.go"
	nodeGo    = "test/sim/node.go"
	modelGo   = "internal/redismodel/lock.go"
)

var faults = slices.Concat(votes, tokens, releases, holds, turns, lingers, asleep, several, jobs, transfers, revocations, parks, batches, sharing)

// votes are faults in how answers are counted.
var votes = []fault{
	{"half of the nodes are enough", sim.Exclusion, 300, []edit{
		{quorumGo, "q := &Backend{majority: len(nodes)/2 + 1,", "q := &Backend{majority: max(1, len(nodes)/2),"},
	}},
	{"a majority of the nodes that answer is enough", sim.Exclusion, 300, []edit{
		{ballotGo, "func (b *ballot) advance() bool {\n", `func (b *ballot) advance() bool {
	few := b.countFunc(func(r *grant) bool { return r.has(isOpen) || r.has(isOK) || r.has(isHeld) })
	b.need = min(b.q.majority, few/2+1)
`},
	}},
	{"an error counts as a grant", sim.Exclusion, 300, []edit{
		{ballotGo, "func (b *ballot) advance() bool {\n", `func (b *ballot) advance() bool {
	for i, r := range b.replies {
		if r.has(isFailed) && !r.has(isHeld) {
			b.replies[i] = grant{isOK, i, backend.Lease{Token: b.token, TTL: b.want.TTL}, nil}
		}
	}
`},
	}},
	{"one node is enough to renew", sim.Validity, 300, []edit{
		{verdictGo, "case yes >= t.need:", "case yes >= 1:"},
	}},
	{"one refusal is definite", sim.Truth, 300, []edit{
		{verdictGo, "case refusals < s.need && (answers < s.need || s.grantedBefore):", "case answers == 0:"},
		{"backend/quorum/leftover.go", "backend.ErrSplit; answers", "backend.ErrSplit; b.countFunc(isSuspect) == 0 || answers"},
	}},
	{"one node's loss is definite", sim.Truth, 300, []edit{
		{verdictGo, "case no > spare:", "case no > 0:"},
	}},
	{"no answer is a good one", sim.Validity, 300, []edit{
		{votesGo, "	if err != nil || v.agreed() {\n", "	if err != nil || v.verdict() != refused {\n"},
	}},
	{"a node that forgot counts at once", sim.Exclusion, 1500, []edit{
		{nodeGo, "n.w.plan.Wild != Forgetful && n.w.now() < until", "false && n.w.now() < until"},
	}},
	{"a node whose clock leapt counts", sim.Exclusion, 3000, []edit{
		{"backend/quorum/quarantine.go", "if own.ahead-median.ahead <= own.within+median.within {", "if _ = median; true {"},
		{"test/sim/clock.go", "low-d.watch.high > allowed", "allowed < 0"},
	}},
	{"nodes set aside are never asked", sim.Progress, 1000, []edit{
		{quorumGo, "return used < q.majority", "return used < 0"},
		{"backend/quorum/health.go", "	h.pinging, h.pingedAt = true, now\n	return true\n", "	return false\n"},
	}},
}

// tokens are faults in how the token is chosen.
var tokens = []fault{
	{"no raise", sim.Tokens, 1000, []edit{
		{verdictGo, "r.has(isOK) && r.value.Token == s.token }", "r.has(isOK) }"},
	}},
	{"the token of one node", sim.Tokens, 1000, []edit{
		{verdictGo, "top = max(top, r.value.Token)", "top = r.value.Token"},
		{verdictGo, "r.has(isOK) && r.value.Token == s.token }", "r.has(isOK) }"},
	}},
	{"the resource takes any token", sim.Fence, 1500, []edit{
		{"fencing/gate.go", "if token < g.largest {", "if false {"},
	}},
	{"nodes forget their counters with the lock", sim.Tokens, 1000, []edit{
		{modelGo, "max(l.CounterEnds, t.Now+t.TTL+t.CounterLife)", "t.Now+t.TTL"},
		unclamped[0],
	}},
	{"clocks of clients are believed", sim.Tokens, 300, unclamped},
}

// releases are faults in how what is not needed is given back.
var releases = []fault{
	{"released by name", sim.Exclusion, 100, []edit{
		{modelGo, "	if outcome == Done {\n		l.Delete()\n", "	if outcome != Free {\n		outcome = Done\n		l.Delete()\n"},
	}},
	{"only what was granted is released", sim.Quiet, 300, []edit{
		{ballotGo, "return !b.replies[n.index].has(isHeld)", "return b.replies[n.index].has(isOK)"},
	}},
	{"nothing is released after an attempt was cancelled", sim.Quiet, 300, []edit{
		{lockGo, "c.state != fresh || c.inQueue {\n", "false {\n"},
	}},
	{"a release overtakes its acquire", sim.Quiet, 300, []edit{
		{orderGo, "		<-before\n", ""},
	}},
	{"an acquire is granted behind its release", sim.Quiet, 300, noTombstones},
	{"what was given back is asked for again", sim.Protocol, 300, []edit{
		{retryGo, "|| backend.IsDefinite(err) {", "|| backend.IsDefinite(err) && !errors.Is(err, backend.ErrHeld) {"},
	}},
	{"an owner is used again after its release", sim.Protocol, 300, []edit{
		{lockGo, "	c.want.Owner = c.s.ownerFor(c.key)\n	if c.s.waiter", "	if c.s.waiter"},
	}},
	{"what waits for its turn is renewed behind its release", sim.Protocol, 6000, []edit{
		{"backend/quorum/renew.go", "if nr.round.failed() || !c.trySend(nr.index) {", "if c.trySend(nr.index); false {"},
	}},
	{"a release has no effect on what waits for its turn", sim.Quiet, 1000, []edit{
		{acquireGo, "if b.votes.failed() || !b.call.trySend(nr.index) {", "if b.call.trySend(nr.index); false {"},
		{orderGo, "		<-before\n", ""},
	}},
}
