package sim

import (
	"slices"
	"time"
)

// drawSleepsAndCounters randomly adds machine suspensions and short-lived token counters to the
// plan. Each feature in this file draws from its own random stream, and so does not affect the rest
// of the plan. A regression seed therefore keeps its schedule when the feature is removed (see
// Former).
func (p *Plan) drawSleepsAndCounters() {
	r := newRandStream(p.Seed, 10)
	if r.percent(35) {
		for range 1 + r.intN(3) {
			p.Faults = append(p.Faults, p.drawSleep(&r))
		}
	}
	// Don't let token counters expire if clocks can jump. A clock that has jumped by hours produces
	// very large tokens, and only the counter keeps later tokens above them.
	leaps := p.Mode == Jump || p.Wild == Jumping
	p.Fresh = r.percent(60) && p.Life < day && !leaps
	if p.Wild == Jumping {
		// Keep token counters for a day. In this mode the quorum may count the vote of a node whose
		// clock has jumped ahead. Later tokens are then larger only if the counter lasts until the
		// other nodes' clocks have caught up.
		p.Life = day
	}
}

// drawSleep returns a fault that suspends a random client's machine for a random time.
func (p *Plan) drawSleep(r *randStream) Fault {
	f := Fault{Kind: Sleep, Client: r.intN(len(p.Clients)), At: r.below(faultsEnd * 3 / 4), By: r.between(ms, p.TTL/2)}
	if r.percent(50) {
		f.By = r.between(p.TTL/2, 3*p.TTL)
	}
	if r.percent(60) {
		f.For = r.below(100 * ms)
	}
	return f
}

// drawQueues decides at random whether the nodes keep queues of waiters.
func (p *Plan) drawQueues() {
	r := newRandStream(p.Seed, 12)
	p.Queues = r.percent(70)
}

// drawPassiveNodes decides at random who undoes a refused attempt.
func (p *Plan) drawPassiveNodes() {
	r := newRandStream(p.Seed, 60)
	p.Passive = r.percent(50)
}

// drawMultiKeyPrograms draws the programs that take several locks at once.
func (p *Plan) drawMultiKeyPrograms() {
	r := newRandStream(p.Seed, 13)
	if !r.percent(30) {
		return
	}
	p.Several = true
	for i := range p.Clients {
		c := &p.Clients[i]
		for range 1 + r.intN(2) {
			var all []Step
			for range 1 + r.intN(3) {
				s := p.drawStep(&r)
				s.Verb, s.Key, s.Keep = []Verb{Slots, Group}[r.intN(2)], 1+r.intN(semaphoreSlots), false
				all = append(all, s)
			}
			c.Programs = append(c.Programs, all)
		}
	}
}

// drawJobs randomly adds two programs to each client: a job that all clients start at about the
// same time, and a leader election.
func (p *Plan) drawJobs() {
	r := newRandStream(p.Seed, 14)
	if !r.percent(30) {
		return
	}
	p.Every = r.between(p.TTL/2, 3*p.TTL).Truncate(ms)
	first := r.below(200 * ms)
	for i := range p.Clients {
		c := &p.Clients[i]
		job, lead := p.drawStep(&r), p.drawStep(&r)
		job.Verb, job.Pause, job.Work, job.Key = Job, first+r.below(p.Every/2), r.below(5*ms), 0
		lead.Verb, lead.Key = Lead, 0
		again := job
		again.Pause = p.Every
		c.Programs = append(c.Programs, []Step{job, again}, []Step{lead})
	}
}

// drawExports draws the programs that export a hold to another client.
func (p *Plan) drawExports() {
	r := newRandStream(p.Seed, 16)
	if p.Gifts = r.percent(30); !p.Gifts {
		return
	}
	for i := range p.Clients {
		s := p.drawStep(&r)
		s.Verb, s.Key, s.Keep = Give, exportKey, false
		p.Clients[i].Programs = append(p.Clients[i].Programs, []Step{s, s})
	}
}

// drawRevocations draws the programs that hold a lock for too long, and those that revoke it.
func (p *Plan) drawRevocations() {
	r := newRandStream(p.Seed, 17)
	// Draw no revocations if tokens come from a fencing.Source. Revoke needs the hold's token,
	// which the nodes don't know in that case.
	if p.Revokes = r.percent(30) && !p.Source; !p.Revokes {
		return
	}
	for i := range p.Clients {
		c := &p.Clients[i]
		hold, revoke := p.drawStep(&r), p.drawStep(&r)
		hold.Verb, hold.Key, hold.Keep = Hold, revokeKey, r.percent(50)
		revoke.Verb, revoke.Key = Revoke, revokeKey
		c.Programs = append(c.Programs, []Step{hold, hold}, []Step{revoke, revoke})
	}
}

// drawParks decides at random whether the nodes support Park, which keeps a key locked without
// renewals.
func (p *Plan) drawParks() {
	r := newRandStream(p.Seed, 18)
	p.Parks = r.percent(50)
}

// drawBatches decides at random whether the nodes are Batchers.
func (p *Plan) drawBatches() {
	r := newRandStream(p.Seed, 22)
	p.Batches = r.percent(75)
}

// drawCounterShortening decides at random whether a release shortens the lifetime of the key's
// token counter.
func (p *Plan) drawCounterShortening() {
	r := newRandStream(p.Seed, 31)
	p.Shortens = r.percent(40)
}

// Single returns a copy of the plan with only the programs that take one lock at a time. It also
// turns off Park, passive nodes, and the shortening of a token counter's lifetime on release.
func (p Plan) Single() Plan {
	q := p.clone()
	q.Several, q.Every, q.Gifts, q.Revokes, q.Parks = false, 0, false, false, false
	q.Shortens, q.Readers, q.Passive = false, false, false
	q.Faults = slices.DeleteFunc(q.Faults, func(f Fault) bool { return f.Key == SharedKey })
	for i := range q.Clients {
		c := &q.Clients[i]
		c.Programs = slices.DeleteFunc(c.Programs, func(all []Step) bool { return len(all) > 0 && (all[0].Verb > Close || all[0].Key >= numSingleKeys) })
	}
	return q
}

// Hinting is like [Plan.Single], but also turns off the nodes' queues of waiters.
func (p Plan) Hinting() Plan {
	q := p.Single()
	q.Queues = false
	return q
}

// drawLinger draws the clients that use Options.Linger.
func (p *Plan) drawLinger() {
	r := newRandStream(p.Seed, 11)
	for i := range p.Clients {
		c := &p.Clients[i]
		longest := c.HandOver
		if longest == 0 {
			longest = 20 * ms // the default
		}
		if r.percent(40) && c.MinHold == 0 && longest > 0 {
			c.Linger = r.between(time.Microsecond, longest)
		}
	}
}

// Prompt is like [Plan.Hinting], but also turns off Options.Linger for all clients.
func (p Plan) Prompt() Plan {
	q := p.Hinting()
	for i := range q.Clients {
		q.Clients[i].Linger = 0
	}
	return q
}

// Former is like [Plan.Prompt], but also removes machine suspensions and short-lived token
// counters.
func (p Plan) Former() Plan {
	q := p.Prompt()
	q.Faults = slices.DeleteFunc(q.Faults, func(f Fault) bool { return f.Kind == Sleep })
	q.Fresh = false
	return q
}
