package sim_test

import "github.com/distmutex/distmutex/test/faults/sim"

// voteFaults are faults in how answers are counted.
var voteFaults = []plantedFault{
	{"half of the nodes are enough", sim.Exclusion, 300, []edit{
		{quorumPkg, "q := &Backend{majority: len(nodes)/2 + 1,", "q := &Backend{majority: max(1, len(nodes)/2),"},
	}},
	{"a majority of the nodes that answer is enough", sim.Exclusion, 300, []edit{
		{quorumPkg, "func (b *ballot) advance() bool {", `func (b *ballot) advance() bool {
	few := b.countFunc(func(r *grant) bool { return r.has(isOpen) || r.has(isOK) || r.has(isHeld) })
	b.need = min(b.q.majority, few/2+1)
`},
	}},
	{"an error counts as a grant", sim.Exclusion, 300, []edit{
		{quorumPkg, "func (b *ballot) advance() bool {", `func (b *ballot) advance() bool {
	for i, r := range b.replies {
		if r.has(isFailed) && !r.has(isHeld) {
			b.replies[i] = grant{isOK, i, backend.Lease{Token: b.token, TTL: b.want.TTL}, nil}
		}
	}
`},
	}},
	{"one node is enough to renew", sim.Validity, 300, []edit{
		{quorumPkg, "case yes >= t.need:", "case yes >= 1:"},
	}},
	{"one refusal is definite", sim.Truth, 300, []edit{
		{quorumPkg.in("verdict"), "case tooFewAnswers, mayStillHold:", "case answers == 0, mayStillHold && false:"},
		{quorumPkg.in("explainSplit"), "if answers", "if b.countFunc(b.isSuspect) == 0 || answers"},
	}},
	{"one node's loss is definite", sim.Truth, 300, []edit{
		{quorumPkg, "case no > spare:", "case no > 0:"},
	}},
	{"no answer is a good one", sim.Validity, 300, []edit{
		{quorumPkg, "if err != nil || v.agreed() {", "if err != nil || v.verdict() != refused {"},
	}},
	{"a node that forgot counts at once", sim.Exclusion, 1500, []edit{
		{simPkg.in("quarantineEnds"), "return until", "return 0"},
	}},
	{"a node whose clock leapt counts", sim.Exclusion, 3000, []edit{
		{quorumPkg.in("checkSkew"), "&UncountedError{Reason: ClockAhead}", "nil"},
		{simPkg, "low-d.watch.high > allowed", "allowed < 0"},
	}},
	{"nodes set aside are never asked", sim.Progress, 1000, []edit{
		{quorumPkg, "return used < q.majority", "return used < 0"},
		{quorumPkg.in("startPing"), "return true", "return false"},
	}},
	{"a hint is taken for a grant", sim.Exclusion, 300, []edit{
		{quorumPkg, "return hint, nil", "want.Ticket, want.Token = t.String(), backend.Token(time.Now().UnixMicro())\nreturn want, nil"},
	}},
	{"the end of a context is not looked at", sim.Truth, 300, []edit{
		{quorumPkg.in("await"), "case <-ctx.Done():", ""},
	}},
}

// tokenFaults are faults in how the token is chosen.
var tokenFaults = []plantedFault{
	{"no raise", sim.Tokens, 1000, []edit{
		{quorumPkg, "r.has(isOK) && r.value.Token == s.token }", "r.has(isOK) }"},
	}},
	{"the token of one node", sim.Tokens, 1000, []edit{
		{quorumPkg, "top = max(top, r.value.Token)", "top = r.value.Token"},
		{quorumPkg, "r.has(isOK) && r.value.Token == s.token }", "r.has(isOK) }"},
	}},
	{"the resource takes any token", sim.Fence, 1500, []edit{
		{fencingPkg, "if token < g.largest {", "if false {"},
	}},
	{"nodes forget their counters with the lock", sim.Tokens, 1000, []edit{
		{modelPkg, "max(l.CounterEnds, t.Now+t.TTL+t.CounterLife)", "t.Now+t.TTL"},
		skipClamp[0],
	}},
	{"clocks of clients are believed", sim.Tokens, 300, skipClamp},
}

// releaseFaults are faults in how leases that are no longer needed are released.
var releaseFaults = []plantedFault{
	{"released by name", sim.Exclusion, 100, []edit{
		{modelPkg, "if outcome == Done {\nl.Delete()", "if outcome != Free {\noutcome = Done\nl.Delete()"},
	}},
	{"only what was granted is released", sim.Quiet, 300, []edit{
		{quorumPkg, "return !leavesNothing(b.replies[n.index].err)", "return b.replies[n.index].has(isOK)"},
	}},
	{"a release overtakes its acquire", sim.Quiet, 300, []edit{
		{quorumPkg, "<-before", ""},
	}},
	{"an acquire is granted behind its release", sim.Quiet, 300, noTombstones},
	{"what was given back is asked for again", sim.Protocol, 300, []edit{
		{retryPkg, "|| backend.IsDefinite(err) {", "|| backend.IsDefinite(err) && !errors.Is(err, backend.ErrHeld) {"},
	}},
	{"what waits for its turn is renewed behind its release", sim.Protocol, 6000, []edit{
		{quorumPkg, "if nr.round.failed() || !c.trySend(nr.index) {", "if c.trySend(nr.index); false {"},
	}},
	{"a release has no effect on what waits for its turn", sim.Quiet, 1000, []edit{
		{quorumPkg, "if b.votes.failed() || !b.call.trySend(nr.index) {", "if b.call.trySend(nr.index); false {"},
		{quorumPkg, "<-before", ""},
	}},
}
