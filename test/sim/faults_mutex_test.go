package sim_test

import (
	"slices"

	"github.com/distmutex/distmutex/test/sim"
)

// Every edit of package mutex is in this file.
var mutexPkg = scope{dir: "mutex"}

var faultsInMutex = slices.Concat(holds, turns, lingers, asleep, several, jobs, attempts, moves, cohorts)

// acceptLateGrant takes out the check that a lease is valid when a hold begins.
var acceptLateGrant = edit{mutexPkg, "case min(k.term.validUntil(now), h.maxHoldEnd)-now.At <= lossMargin:", "case false:"}

// slowTimer keeps the timer from spinning when a planted fault leaves something due for ever.
var slowTimer = edit{mutexPkg, "sleep.Later(at - now.At)", "max(at-now.At, time.Millisecond)"}

// revokeOnce lets Revoke return although the backend still has the lock.
var revokeOnce = edit{mutexPkg, "again && errors.Is(err, ErrLost)", "again && (err == nil || errors.Is(err, ErrLost))"}

// holds are faults in how long a hold lasts.
var holds = []fault{
	{"validity counts from the answer", sim.Validity, 300, []edit{
		{mutexPkg, "if got.Start.After(c.want.Start) {\ngot.Start = c.want.Start\n}", "got.Start = time.Now()"},
	}},
	{"a renewed term counts from the answer", sim.Validity, 300, []edit{
		{mutexPkg, "if e.renewed &&", "if t.start.At = now.At; e.renewed &&"},
	}},
	{"no allowance for drift", sim.Validity, 300, []edit{
		{backendPkg, "return ttl/100 + 2*time.Millisecond", "return 0"},
	}},
	{"a grant is not looked at again when it comes", sim.Truth, 2000, []edit{acceptLateGrant}},
	{"a hold does not end with its validity", sim.Told, 300, []edit{
		{mutexPkg, "now.At < end-lossMargin", "now.At < end+time.Second"},
		slowTimer,
	}},
	{"a hold has no longest time", sim.Told, 300, []edit{
		{mutexPkg, "return min(k.term.validUntil(now), k.hold.maxHoldEnd)", "return k.term.validUntil(now)"},
	}},
	{"renewals go on after Unlock", sim.Protocol, 300, []edit{
		{mutexPkg, "k.afterHold(h, now)", "l := k.term.lease\ntime.AfterFunc(max(k.renewAt-now.At, 1), func() { _ = k.s.backend.Renew(k.s.open, l) })\nk.afterHold(h, now)"},
	}},
	{"the least time is not kept", sim.Exclusion, 1500, []edit{
		{mutexPkg, "case now.At < h.minHoldEnd:", "case false:"},
	}},
}

// turns are faults in how a lease is passed from one goroutine to the next.
var turns = []fault{
	{"the next turn has the same token", sim.Tokens, 500, []edit{
		{mutexPkg, "k.nextToken++", ""},
	}},
	{"a lease is handed on past its validity", sim.Truth, 3000, []edit{
		{mutexPkg, "case !k.opts.worthHolding(k.term, now):", "case false:"},
		acceptLateGrant,
	}},
	{"a turn takes tokens that were never got", sim.Truth, 500, []edit{
		{mutexPkg, "case k.nextToken > k.term.lease.Token:", "case false:"},
	}},
	{"validity counts from the raise", sim.Validity, 500, []edit{
		{mutexPkg, "k.raises++", "k.raises++\nk.term.start.At = k.s.clock.Now().At"},
	}},
	{"a lease that is handed on is released", sim.Protocol, 500, []edit{
		{mutexPkg, "g.admitNext(h.k)", "g.admitNext(h.k)\ns, l := h.k.s, h.k.term.lease\ns.work.Join()\ngo func() { defer s.work.End(); _ = s.backend.Release(s.background, l) }()"},
	}},
}

// lingers are faults in how a lease waits for the session's next goroutine.
var lingers = []fault{
	{"what lingered is released from whoever took it", sim.Validity, 500, []edit{
		{mutexPkg, "k.lingerEnd = now.At + linger", "l := k.term.lease\ntime.AfterFunc(linger, func() { _ = k.s.backend.Release(k.s.open, l) })\nk.lingerEnd = now.At + linger"},
	}},
	{"what lingers is taken with the last holder's token", sim.Tokens, 500, []edit{
		{mutexPkg, "k.lingerEnd = now.At + linger", "k.lingerEnd, k.nextToken = now.At+linger, h.token"},
	}},
	{"what lingers is never released", sim.Quiet, 500, []edit{
		{mutexPkg, "k.discard(context.Background())", "k.enter(done)"},
	}},
	{"Close leaves what lingers", sim.Quiet, 500, []edit{
		{mutexPkg, "case k.state == idle, k.state == minHolding && !keep:", "case k.state == minHolding && !keep:"},
	}},
}

// asleep are faults in what is made of a machine's sleep.
var asleep = []fault{
	{"boot time is ignored", sim.Exclusion, 300, []edit{
		{clockPkg, "slept >= minSuspension {", "slept < 0 {"},
	}},
	{"a grant does not know of a sleep on its way", sim.Told, 3000, []edit{
		{mutexPkg, "t := term{lease: c.want, start: c.start}", "t := term{lease: c.want, start: clock.Moment{At: c.start.At, Suspended: c.s.clock.Now().Suspended}}"},
	}},
}

// several are faults in how several locks are taken at once.
var several = []fault{
	{"a semaphore has no door", sim.Progress, 300, []edit{
		{mutexPkg, "if err := c.waitAtDoor(ctx); err != nil || c.missing() <= 0 {", "if false {"},
	}},
	{"a semaphore has a slot too many", sim.Limit, 300, []edit{
		{mutexPkg, "c.next = (c.next + 1) % c.n", "c.next = (c.next + 1) % (c.n + 1)"},
	}},
	{"keys are locked in the caller's order", sim.Progress, 300, []edit{
		{mutexPkg, "slices.Sorted(maps.Keys(distinct))", "append(slices.Collect(maps.Keys(distinct))[:0], keys...)"},
	}},
	{"a part that is lost while it waits for the next is not noticed", sim.Truth, 1000, []edit{
		{mutexPkg, "defer context.AfterFunc(hs.lost, func() { interrupt(errInterrupted) })()", ""},
		{mutexPkg, "if hs.Err() != nil || hs.lost.Err() != nil {", "if false {"},
	}},
	{"the loss of one key is not that of all", sim.Told, 1000, []edit{
		{mutexPkg, "context.AfterFunc(hs.lost, hs.loseAll)", ""},
		{mutexPkg, "parts: hs.parts}", "parts: hs.parts[:1]}"},
	}},
}

// jobs are faults in how one of many hosts does a job, or leads.
var jobs = []fault{
	{"what MinHold keeps is not renewed", sim.Exclusion, 300, []edit{
		{mutexPkg, "if park > 0 { parkErr =", "if state == minHolding {\ne.parked = true\nreturn nil\n}\nif park > 0 { parkErr ="},
	}},
	{"who lost the lock does not lead again", sim.Truth, 300, []edit{
		{mutexPkg, "if !lost {", "if lost = false; !lost {"},
	}},
	{"a leader begins again before it has ended", sim.Truth, 1000, []edit{
		{mutexPkg, "err := f(ctx)", "done := make(chan error, 1)\ngo func() { done <- f(ctx) }()\nvar err error\nselect {\ncase err = <-done:\ncase <-ctx.Done():\n}"},
	}},
}

// attempts are faults in how an attempt is cleaned up.
var attempts = []fault{
	{"nothing is released after an attempt was cancelled", sim.Quiet, 300, []edit{
		{mutexPkg, "c.state != fresh || c.inQueue {", "false {"},
	}},
	{"an owner is used again after its release", sim.Protocol, 300, []edit{
		{mutexPkg, "c.want.Owner = c.s.ownerFor(c.key)\nif c.s.waiter", "if c.s.waiter"},
	}},
}

// moves are faults in how a hold is exported, imported or revoked.
var moves = []fault{
	{"an import keeps the giver's owner", sim.Tokens, 300, []edit{
		{mutexPkg, "Owner: newOwner()", "Owner: from.Owner"},
		{mutexPkg, "c.s.stack.Transfer(bypass.WithReport(ctx, c.s.opts.Report), from, c.want)", "c.s.backend.Acquire(bypass.WithReport(ctx, c.s.opts.Report), c.want)"},
	}},
	{"an exported hold is released by Unlock", sim.Truth, 300, []edit{
		{mutexPkg, "k.enter(done)\nreturn k.term.lease, until, nil", "k.enter(releasePending)\nreturn k.term.lease, until, nil"},
	}},
	{"a revocation does not wait for the end of the term", sim.Exclusion, 300, []edit{
		{mutexPkg, "sleep.For(ctx, left+backend.Drift(left))", "sleep.For(ctx, 1)"},
		revokeOnce,
	}},
}

// cohorts are faults in how the readers of a session share a lease.
var cohorts = []fault{
	{"the first reader to unlock releases the lease", sim.Apart, 300, []edit{
		{mutexPkg, "if c.last == h {\nk.withoutLock(", "if c.carrier.listeners = nil; true {\nk.withoutLock("},
		{mutexPkg, "return c.k.lasts(c.carrier, now)", "return c.k.lasts(c.carrier, now) || !h.over"},
	}},
	{"a writer does not wait for local readers that lost their lease", sim.Apart, 300, []edit{
		{mutexPkg, "c.overtook = c.readers &&", "c.overtook = false &&"},
	}},
}

// namedInMutex continues named.
var namedInMutex = []schedule{
	{"a floor that was handed out", "mutex", "TestRaiseAfterALossGivesNoTokens", "there in between", []edit{
		{mutexPkg, "cmp.Or(got.First, got.Token)", "0"},
		acceptLateGrant,
	}},
	{"validity from the answer, after a raise", here, "TestPlans/pause_before_the_raise", "told:", fromAnswer},
	{"a renewed term from the answer", "mutex", "TestRenewedValidityCountsFromBeforeTheRequest", "want", []edit{
		{mutexPkg, "if e.renewed &&", "if t.start.At = now.At; e.renewed &&"},
	}},
	{"one owner for all attempts", "mutex", "TestOwnersAreRandomAndForOneAttempt", "an owner was used twice", []edit{
		{mutexPkg, "c.want.Owner = c.s.ownerFor(c.key)\nif c.s.waiter", "if c.s.waiter"},
	}},
	{"boot time is ignored", here, "TestPlans/sleep_of_a_holder", "exclusion:", unslept},
	{"boot time is ignored in a hold", "mutex", "TestHoldEndsEarlierIfTheMachineSlept", "Until is", unslept},
	{"a sleep on the way of a grant", "mutex", "TestGrantIsRefusedIfTheMachineSleptTooLong", "locked; want an error", []edit{
		{mutexPkg, "t := term{lease: c.want, start: c.start}", "t := term{lease: c.want, start: clock.Moment{At: c.start.At, Suspended: c.s.clock.Now().Suspended}}"},
	}},
	{"a sleep on the way of a renewal", "mutex", "TestRenewalDoesNotCoverASleepOnItsWay", "Until is", []edit{
		{mutexPkg, "if e.renewed &&", "if t.start.Suspended = now.Suspended; e.renewed &&"},
	}},
	{"a sleep on the way of a grant that is to be kept", "mutex", "TestMinHoldRenewsATermOfWhichTheMachineSleptAway", "0 renewals", []edit{
		{mutexPkg, "t.start.After(t.lease.TTL, now)", "t.start.At + t.lease.TTL"},
	}},
	{"a sleep before a lease is passed on", "mutex", "TestLeaseIsPassedOnWithItsSleeps", "Until is", []edit{
		{mutexPkg, "k.enter(held)", "if k.enter(held); from == nil {\nk.term.start.Suspended = now.Suspended\n}"},
	}},
}

// slips are mistakes in package mutex that no simulated schedule shows.
var slips = []schedule{
	{"parks are repeated among the renewals", "test/interrupt", "TestParksDelayNoRenewal/quorum", "beside 2000 parks", []edit{
		{mutexPkg, "k.s.repairs.Start(", "k.s.renewals.Start("},
	}},
	{"a renewal without an answer is taken not to have arrived", "mutex", "TestRenewalWithoutAnswerDoesNotOutlastMinHold", "not free", []edit{
		{mutexPkg, "if !backend.Unsent(err) {\ne.longest", "if err == nil {\ne.longest"},
	}},
	{"an attempt overtakes the release of AsyncUnlock", "mutex", "TestAsyncUnlockRefusesNoCallOfItsSession/mutex", "try 2", []edit{
		{mutexPkg, "k := a.find(key); k != nil", "k := a.find(key); false"},
	}},
	{"an import counts validity from the reply", "mutex", "TestImportCountsValidityFromItsRequest", "valid for", []edit{
		{mutexPkg.in("transfer"), "return c.acceptGrant(", "got.Start = time.Now()\nreturn c.acceptGrant("},
	}},
	{"Export does not wait for a renewal", "mutex", "TestExportAndRenewalsDoNotOverlap", "park overlaps", []edit{
		{mutexPkg, "if err := k.awaitTurn(ctx); err != nil {\nreturn unanswered(\"export\"", "if err := ctx.Err(); err != nil {\nreturn unanswered(\"export\""},
	}},
	{"a renewal starts during Export", "mutex", "TestExportAndRenewalsDoNotOverlap", "renew overlaps", []edit{
		{mutexPkg, "_ = k.awaitTurn(context.Background())", ""},
	}},
	{"ErrHeld does not end an outage", "mutex", "TestAnswerEndsAnOutage/ErrHeld", "unavailable", []edit{
		{mutexPkg.in("noteFailure"), "c.endOutage()", ""},
	}},
}

var (
	fromAnswer = []edit{{mutexPkg, "if got.Start.After(c.want.Start) {\ngot.Start = c.want.Start\n}", "got.Start = time.Now()"}}
	unslept    = []edit{{clockPkg, "slept >= minSuspension {", "slept < 0 {"}}
)
