package sim

import (
	"slices"
	"time"
)

// armFault saves a fault that triggerArmedFault will inject when two clients compete for a lock.
func (n *node) armFault(f Fault) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.armedFaults = append(n.armedFaults, f)
}

// triggerArmedFault is called when the node has granted a lock. If a different client holds the
// same lock on another node, it injects this node's next armed fault.
func (n *node) triggerArmedFault(granted owner) {
	n.mu.Lock()
	armed := len(n.armedFaults) > 0 && n.w.now()+n.armedFaults[0].For < faultsEnd
	n.mu.Unlock()
	disputes := func(other *node) bool { return other.hasRivalOf(granted) }
	if !armed || !slices.ContainsFunc(n.w.nodes, disputes) {
		return
	}

	n.mu.Lock()
	f := n.armedFaults[0]
	n.armedFaults = n.armedFaults[1:]
	n.mu.Unlock()
	n.applyFault(f)
}

// hasRivalOf reports whether a client other than o's holds o's key on this node.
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

// applyFault applies f to the node. After a crash, it schedules the restart.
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
			n.forgottenOwners[o] = true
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

// dataAt returns the node's data as it was at the given time.
func (n *node) dataAt(at time.Duration) (d nodeData) {
	for _, s := range n.snapshots {
		if s.at <= at {
			d = s.data
		}
	}
	return d
}

// replaceData replaces the node's data with an older state, and starts its quarantine.
func (n *node) replaceData(d nodeData) {
	for key := range n.data { // the holders in both the old and the new data count as forgotten
		for _, state := range []*nodeData{&n.data, &d} {
			for o := range holdersOf(&state[key]) {
				n.forgottenOwners[o] = true
			}
		}
	}
	clear(n.releasedUntil)
	n.lists = nil
	n.data, n.dataLostAt = d, n.w.now()
	n.save()
}

// jumpClock moves the node's clock ahead, so that its locks expire earlier.
func (n *node) jumpClock(by time.Duration) {
	n.clockOffset += by
	now := n.clock()
	for _, l := range n.data {
		for o, ends := range holdersOf(&l) {
			if ends <= now {
				n.forgottenOwners[o] = true
			}
		}
	}
}
