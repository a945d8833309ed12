package sim_test

import "github.com/distmutex/distmutex/test/faults/sim"

// voteFaults are deliberate bugs in how a quorum counts its nodes' answers.
var voteFaults = []plantedFault{
	{name: "half of the nodes are enough", law: sim.Exclusion, maxSeeds: 300, edits: []edit{
		{quorumPkg, "q := &Backend{majority: len(nodes)/2 + 1,", "q := &Backend{majority: max(1, len(nodes)/2),"},
	}},
	{name: "a majority of the nodes that answer is enough", law: sim.Exclusion, maxSeeds: 300, edits: []edit{
		{quorumPkg, "func (b *ballot) advance() bool {", `func (b *ballot) advance() bool {
	few := b.countFunc(func(r *acquireReply) bool { return r.has(isReplyPending) || r.has(isOK) || r.has(isHeld) })
	b.need = min(b.q.majority, few/2+1)
`},
	}},
	{name: "an error counts as a grant", law: sim.Exclusion, maxSeeds: 300, edits: []edit{
		{quorumPkg, "func (b *ballot) advance() bool {", `func (b *ballot) advance() bool {
	for i, r := range b.replies {
		if r.has(isFailed) && !r.has(isHeld) {
			b.replies[i] = acquireReply{isOK, i, backend.Lease{Token: b.token, TTL: b.want.TTL}, nil}
		}
	}
`},
	}},
	{name: "one node is enough to renew", law: sim.Validity, maxSeeds: 300, edits: []edit{
		{quorumPkg, "case yes >= t.need:", "case yes >= 1:"},
	}},
	{name: "one refusal is definite", law: sim.Truth, maxSeeds: 300, edits: []edit{
		{quorumPkg.in("verdict"), "case tooFewAnswers, mayStillHold:", "case answers == 0, mayStillHold && false:"},
		{quorumPkg.in("explainSplit"), "if answers", "if b.countFunc(b.refusalSuggestsPark) == 0 || answers"},
	}},
	{name: "one node's loss is definite", law: sim.Truth, maxSeeds: 300, edits: []edit{
		{quorumPkg, "case no > spare:", "case no > 0:"},
	}},
	{name: "no answer is a good one", law: sim.Validity, maxSeeds: 300, edits: []edit{
		{quorumPkg, "if err != nil || v.agreed() {", "if err != nil || v.verdict() != refused {"},
	}},
	{name: "a node that forgot counts at once", law: sim.Exclusion, maxSeeds: 1500, edits: []edit{
		{simPkg.in("quarantineEnds"), "return until", "return 0"},
	}},
	{name: "a node whose clock leapt counts", law: sim.Exclusion, maxSeeds: 3000, edits: []edit{
		{quorumPkg.in("checkSkew"), "&UncountedError{Reason: ClockAhead}", "nil"},
		{simPkg, "low-d.watch.high > allowed", "allowed < 0"},
	}},
	{name: "nodes set aside are never asked", law: sim.Progress, maxSeeds: 1000, edits: []edit{
		{quorumPkg, "return used < q.majority", "return used < 0"},
		{quorumPkg.in("startPing"), "return true", "return false"},
	}},
	{name: "a hint is taken for a grant", law: sim.Exclusion, maxSeeds: 300, edits: []edit{
		{quorumPkg, "return hint, nil", "want.Ticket, want.Token = t.String(), backend.Token(time.Now().UnixMicro())\nreturn want, nil"},
	}},
	{name: "the end of a context is not looked at", law: sim.Truth, maxSeeds: 300, edits: []edit{
		{quorumPkg.in("collect"), "case <-ctx.Done():", ""},
	}},
}

// tokenFaults are deliberate bugs in how a token is chosen.
var tokenFaults = []plantedFault{
	{name: "no raise", law: sim.Tokens, maxSeeds: 1000, edits: []edit{
		{quorumPkg, "r.has(isOK) && r.value.Token == s.token }", "r.has(isOK) }"},
	}},
	{name: "the token of one node", law: sim.Tokens, maxSeeds: 1000, edits: []edit{
		{quorumPkg, "top = max(top, r.value.Token)", "top = r.value.Token"},
		{quorumPkg, "r.has(isOK) && r.value.Token == s.token }", "r.has(isOK) }"},
	}},
	{name: "the resource takes any token", law: sim.Fence, maxSeeds: 1500, edits: []edit{
		{fencingPkg, "if token < g.largest {", "if false {"},
	}},
	{name: "nodes forget their counters with the lock", law: sim.Tokens, maxSeeds: 1000, edits: []edit{
		{modelPkg, "max(l.CounterEnds, t.Now+t.TTL+t.CounterLife)", "t.Now+t.TTL"},
		skipClamp[0],
	}},
	{name: "clocks of clients are believed", law: sim.Tokens, maxSeeds: 300, edits: skipClamp},
}

// releaseFaults are deliberate bugs in how unneeded leases are released.
var releaseFaults = []plantedFault{
	{name: "released by name", law: sim.Exclusion, maxSeeds: 100, edits: []edit{
		{modelPkg, "if outcome == Done {\nl.Delete()", "if outcome != Free {\noutcome = Done\nl.Delete()"},
	}},
	{name: "only what was granted is released", law: sim.Quiet, maxSeeds: 300, edits: []edit{
		{quorumPkg, "return !needsNoRelease(b.replies[n.index].err)", "return b.replies[n.index].has(isOK)"},
	}},
	{name: "a node that a tie asks again still counts as refusing", law: sim.Quiet, maxSeeds: 1000, edits: []edit{
		{quorumPkg.in("askAgain"), "b.replies[i] = acquireReply{replyKind: isAwaited | isAskedAgain}", ""},
	}},
	{name: "a tie undoes a repeated request before it asks again", law: sim.Protocol, maxSeeds: 1000, edits: []edit{
		{quorumPkg.in("askAgain"), "if r.has(isHeld) {", `if r.has(isHeld) {
	if backend.SentAgain(r.err) {
		_ = b.q.nodes[i].forceAdmit("release", b.want.Key).release(b.ctx, b.want, b.call)
	}
`},
	}},
	{name: "a release overtakes its acquire", law: sim.Quiet, maxSeeds: 300, edits: noLines},
	{name: "an acquire is granted behind its release", law: sim.Quiet, maxSeeds: 300, edits: noTombstones},
	{name: "what was given back is asked for again", law: sim.Protocol, maxSeeds: 300, edits: []edit{
		{retryPkg, "|| backend.IsDefinite(err) {", "|| backend.IsDefinite(err) && !errors.Is(err, backend.ErrHeld) {"},
	}},
	{name: "what waits for its turn is renewed behind its release", law: sim.Protocol, maxSeeds: 6000, edits: []edit{
		{quorumPkg, "if nr.round.failed() || !c.trySend(nr.index) {", "if c.trySend(nr.index); false {"},
	}},
	{name: "a release has no effect on what waits for its turn", law: sim.Quiet, maxSeeds: 1000, edits: []edit{
		{quorumPkg, "r.ballot.votes.failed() || !r.call.trySend(r.node.index) {", "!r.call.trySend(r.node.index) && false {"},
		noLines[0],
	}},
}
