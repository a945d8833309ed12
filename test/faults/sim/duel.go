package sim

import "time"

// Duel returns a short random plan in which two clients with different TTLs want one lock, and some
// fault is active nearly all the time.
//
// In contrast, the plans of [Make] spread a few faults over many locks and terms, so they seldom
// find a bug that needs three or four faults in one hold. Their clients also have equal TTLs, so an
// attempt can't outlast the term of a rival.
func Duel(seed int64) Plan {
	r := newRandStream(seed, 50)
	p := Plan{
		Seed: seed, Mode: Amnesia, Brief: true,
		TTL: maxTTL, NodeTimeout: maxTTL, Latency: ms / 4, Life: day,
		Waiters: r.percent(50),
		Queues:  r.percent(70),
		Clocks:  r.percent(50),
		Readers: r.percent(20),
		Source:  r.percent(15),
	}

	p.drawPassiveNodes()

	// beat is the shorter of the two TTLs, and the duel's unit of time. Like the TTLs on a real
	// server, beat is well below maxFloorDistance. Otherwise a request could be delayed by more
	// than maxFloorDistance, and so get a different token. The quorum would then ask the other
	// nodes again, and the duel would miss a stale grant.
	beat := r.between(12*ms, 30*ms).Truncate(ms)
	for i := range []int{3, 3, 3, 3, 3, 3, 4, 5}[r.intN(8)] {
		p.Nodes = append(p.Nodes, NodePlan{Offset: r.between(-maxClockOffset, maxClockOffset), Rate: r.plusOrMinus(4000), Shares: true})
		p.Faults = append(p.Faults, drawRestart(&r, i, beat))
	}
	for i, ttl := range []time.Duration{beat, r.between(beat, maxTTL).Truncate(ms)} {
		p.Clients = append(p.Clients, p.drawDuelist(&r, ttl, beat))
		// Make as many links faulty at once as a client should tolerate: the largest minority.
		for range len(p.Nodes) - p.majority() {
			p.Faults = append(p.Faults, p.drawMovingLinkFaults(&r, i, beat)...)
		}
	}
	return p
}

// duelLengthInTTLs is how long a duel lasts, as a multiple of the shorter of its clients' TTLs.
const duelLengthInTTLs = 6

// drawDuelist draws a client that asks for the lock at the beginning, and keeps it for most of the
// duel.
func (p *Plan) drawDuelist(r *randStream, ttl, beat time.Duration) ClientPlan {
	const writes = 4
	length := duelLengthInTTLs * beat
	s := Step{
		Verb:    []Verb{Hold, Lock, TryLock, Do}[r.intN(4)],
		Pause:   r.below(beat / 2),
		Timeout: length,
		Writes:  writes,
		Work:    r.between(length/2, length) / writes,
	}
	if p.Readers {
		s.Key = SharedKey
		s.Verb = []Verb{Hold, Read}[r.intN(2)]
	}
	return ClientPlan{
		TTL:         ttl,
		NodeTimeout: r.between(ttl/2, 2*ttl),
		Rate:        r.plusOrMinus(4000),
		Retry:       r.percent(50),
		Programs:    [][]Step{{s}},
	}
}

// drawRestart draws a quick restart of a node, usually with a loss of data.
func drawRestart(r *randStream, node int, beat time.Duration) Fault {
	f := Fault{
		Kind:  []FaultKind{Wipe, Wipe, Wipe, Flush, Rewind, Crash}[r.intN(6)],
		Node:  node,
		For:   r.below(beat / 4),
		By:    r.below(beat),
		Lurks: r.percent(90),
	}
	if !f.Lurks {
		f.At = r.below(duelLengthInTTLs * beat)
	}
	return f
}

// drawMovingLinkFaults returns random faults that delay or cut a client's link to one node after
// another, so that the client has to rely on changing majorities.
func (p *Plan) drawMovingLinkFaults(r *randStream, client int, beat time.Duration) (all []Fault) {
	c := &p.Clients[client]
	node := r.intN(len(p.Nodes))
	for at := time.Duration(0); at < duelLengthInTTLs*beat; {
		f := Fault{
			Kind: Detour, Client: client, Node: node, At: at,
			For: r.below(3 * c.TTL),
			Way: []Way{Requests, Requests, Requests, Replies, Both}[r.intN(5)],
			By:  r.between(beat, 5*beat),
		}
		if f.By > c.NodeTimeout && r.percent(80) {
			// The delay exceeds the node timeout, so requests would fail anyway. Refuse connections
			// instead, which lets the link recover as soon as the fault ends.
			f.Kind = Refuse
		}
		all = append(all, f)

		at += f.For + r.below(beat)
		node = (node + 1 + r.intN(len(p.Nodes)-1)) % len(p.Nodes)
	}
	return all
}
