package sim_test

import "github.com/distmutex/distmutex/test/sim"

const (
	attemptGo = "mutex/attempt.go"
	clockGo   = "internal/clock/clock.go"
	gateGo    = "mutex/gate.go"
	keeperGo  = "mutex/keeper.go"
	lockGo    = "mutex/lock.go"
	termGo    = "mutex/term.go"
)

// acceptLateGrant takes out the check that a lease is valid when a hold begins.
var acceptLateGrant = edit{keeperGo, "	case min(k.term.validUntil(now), h.maxHoldEnd)-now.At <= lossMargin:\n", "	case false:\n"}

// slowTimer keeps the timer from spinning when a planted fault leaves something due for ever.
var slowTimer = edit{keeperGo, "sleep.Later(at - now.At)", "max(at-now.At, time.Millisecond)"}

// holds are faults in how long a hold lasts.
var holds = []fault{
	{"validity counts from the answer", sim.Validity, 300, []edit{
		{lockGo, "	if got.Start.After(c.want.Start) {\n		got.Start = c.want.Start\n	}\n", "	got.Start = time.Now()\n"},
	}},
	{"a renewed term counts from the answer", sim.Validity, 300, []edit{
		{keeperGo, "	if e.renewed &&", "	if t.start.At = now.At; e.renewed &&"},
	}},
	{"no allowance for drift", sim.Validity, 300, []edit{
		{"backend/lease.go", "return ttl/100 + 2*time.Millisecond", "return 0"},
	}},
	{"a grant is not looked at again when it comes", sim.Truth, 2000, []edit{acceptLateGrant}},
	{"a hint is taken for a grant", sim.Exclusion, 300, []edit{
		{"backend/quorum/wait.go", "	return hint, nil\n", "	want.Ticket, want.Token = t.String(), backend.Token(time.Now().UnixMicro())\n	return want, nil\n"},
	}},
	{"a hold does not end with its validity", sim.Told, 300, []edit{
		{keeperGo, "now.At < end-lossMargin", "now.At < end+time.Second"},
		slowTimer,
	}},
	{"a hold has no longest time", sim.Told, 300, []edit{
		{keeperGo, "return min(k.term.validUntil(now), k.hold.maxHoldEnd)", "return k.term.validUntil(now)"},
	}},
	{"renewals go on after Unlock", sim.Protocol, 300, []edit{
		{keeperGo, "		k.afterHold(h, now)\n", "		l := k.term.lease\n		time.AfterFunc(max(k.renewAt-now.At, 1), func() { _ = k.s.backend.Renew(k.s.open, l) })\n		k.afterHold(h, now)\n"},
	}},
	{"the least time is not kept", sim.Exclusion, 1500, []edit{
		{keeperGo, "	case now.At < h.minHoldEnd:\n", "	case false:\n"},
	}},
	{"the end of a context is not looked at", sim.Truth, 300, []edit{
		{votesGo, "			ended = ctx.Done()\n", ""},
	}},
}

// turns are faults in how a lease is passed from one goroutine to the next.
var turns = []fault{
	{"the next turn has the same token", sim.Tokens, 500, []edit{
		{keeperGo, "		k.nextToken++\n", ""},
	}},
	{"a lease is handed on past its validity", sim.Truth, 3000, []edit{
		{keeperGo, "	case !k.opts.worthHolding(k.term, now):\n", "	case false:\n"},
		acceptLateGrant,
	}},
	{"a turn takes tokens that were never got", sim.Truth, 500, []edit{
		{keeperGo, "	case k.nextToken > k.term.lease.Token:\n", "	case false:\n"},
	}},
	{"validity counts from the raise", sim.Validity, 500, []edit{
		{keeperGo, "	k.raises++\n", "	k.raises++\n	k.term.start.At = k.s.clock.Now().At\n"},
	}},
	{"a lease that is handed on is released", sim.Protocol, 500, []edit{
		{gateGo, "		g.admitNext(h.k)\n", "		g.admitNext(h.k)\n		s, l := h.k.s, h.k.term.lease\n		s.work.Join()\n		go func() { defer s.work.End(); _ = s.backend.Release(s.background, l) }()\n"},
	}},
}

// lingers are faults in how a lease waits for the session's next goroutine.
var lingers = []fault{
	{"what lingered is released from whoever took it", sim.Validity, 500, []edit{
		{keeperGo, "		k.lingerEnd = now.At + linger\n", "		l := k.term.lease\n		time.AfterFunc(linger, func() { _ = k.s.backend.Release(k.s.open, l) })\n		k.lingerEnd = now.At + linger\n"},
	}},
	{"what lingers is taken with the last holder's token", sim.Tokens, 500, []edit{
		{keeperGo, "		k.lingerEnd = now.At + linger\n", "		k.lingerEnd, k.nextToken = now.At+linger, h.token\n"},
	}},
	{"what lingers is never released", sim.Quiet, 500, []edit{
		{keeperGo, "				k.discard(context.Background())\n", "				k.enter(done)\n"},
	}},
	{"Close leaves what lingers", sim.Quiet, 500, []edit{
		{keeperGo, "	case k.state == idle, k.state == minHolding && !keep:\n", "	case k.state == minHolding && !keep:\n"},
	}},
}
