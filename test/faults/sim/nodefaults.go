package sim

import (
	"slices"
	"time"
)

// addLurkingFault keeps a fault for ambush.
func (n *node) addLurkingFault(f Fault) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.lurking = append(n.lurking, f)
}

// triggerLurkingFault is called after a grant. If the lock is disputed, it sets off the next fault that lurks.
func (n *node) triggerLurkingFault(granted owner) {
	n.mu.Lock()
	armed := len(n.lurking) > 0 && n.w.now()+n.lurking[0].For < faultsEnd
	n.mu.Unlock()
	disputes := func(other *node) bool { return other.hasRivalOf(granted) }
	if !armed || !slices.ContainsFunc(n.w.nodes, disputes) {
		return
	}

	n.mu.Lock()
	f := n.lurking[0]
	n.lurking = n.lurking[1:]
	n.mu.Unlock()
	n.applyFault(f)
}

// hasRivalOf reports whether the node keeps the owner's lock for another client.
func (n *node) hasRivalOf(o owner) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	for holder := range holdersOf(n.lock(o.key)) {
		if holder.client != o.client {
			return true
		}
	}
	return false
}

// applyFault does to the node what f says; for a crash, the end of it comes later.
func (n *node) applyFault(f Fault) {
	n.mu.Lock()
	defer n.mu.Unlock()
	switch f.Kind {
	case Crash, Wipe, Rewind, Flush:
		n.queues = [numLocks]queue{}
	}
	switch f.Kind {
	case Crash, Wipe, Rewind:
		n.down = true
		n.w.after(f.For, func() { n.restart(f) })
	case Flush:
		n.replaceData(nodeData{})
	case Leap:
		n.jumpClock(f.By)
	case Steal:
		for o := range holdersOf(n.lock(f.Key)) {
			n.forgot[o] = true
			n.lock(f.Key).Delete()
			n.save()
		}
	}
	n.w.log.event("node", n.id, f.Kind.String())
}

func (n *node) restart(f Fault) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if !n.down {
		return // another fault's restart came first
	}
	n.down = false
	switch f.Kind {
	case Wipe:
		n.replaceData(nodeData{})
	case Rewind:
		n.replaceData(n.dataAt(n.w.now() - f.For - f.By))
	}
	n.w.log.event("node", n.id, "is back")
}

// dataAt is the state as it was then.
func (n *node) dataAt(at time.Duration) (d nodeData) {
	for _, s := range n.snapshots {
		if s.at <= at {
			d = s.data
		}
	}
	return d
}

// replaceData puts an older state in place of the present one, which the node will not
// remember for as long as the delay lasts.
func (n *node) replaceData(d nodeData) {
	for key := range n.data { // what it has now, and what comes back
		for _, state := range []*nodeData{&n.data, &d} {
			for o := range holdersOf(&state[key]) {
				n.forgot[o] = true
			}
		}
	}
	clear(n.releasedUntil)
	n.data, n.dataLostAt = d, n.w.now()
	n.save()
}

// jumpClock moves the node's clock. What ends by it ends earlier.
func (n *node) jumpClock(by time.Duration) {
	n.clockOffset += by
	now := n.clock()
	for _, l := range n.data {
		for o, ends := range holdersOf(&l) {
			if ends <= now {
				n.forgot[o] = true
			}
		}
	}
}
