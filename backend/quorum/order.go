package quorum

import "sync"

// order has the requests that belong to one key reach each node in the order in which they
// were made: a release may not overtake its acquire, nor may the next acquire of this process
// meet its own last key.
//
// All nodes see attempts and releases in nearly one order, so clients that contend seldom
// share out the nodes. A holder does not wait for the others: they may be many and the node
// slow, and a renewal would come too late.
type order struct {
	nodes   int
	mu      sync.Mutex
	keys    map[string]*keyOrder   // while calls for them are under way
	owners  map[string]*ownerState // while a node may have anything for them
	sweepAt int                    // at this many owners those that have ended are looked for
}

// keyOrder is the order of the requests for one key.
type keyOrder struct {
	key     string
	attempt sync.Mutex // held while an attempt queues its requests, so that all nodes see one order
	refs    int        // calls, their requests and pending releases that are not done
	last    []lastRequests
}

// lastRequests has what is closed when the last requests to a node were answered: those of
// holders, and all others. Nil: they were.
type lastRequests struct{ other, holder chan struct{} }

// call is one call of a verb, for one key and one owner. The methods about the owner stand in
// owner.go.
type call struct {
	order *order
	key   *keyOrder
	owner *ownerState
}

// begin begins a call, to be ended with end.
func (o *order) begin(key, owner string) *call {
	o.mu.Lock()
	defer o.mu.Unlock()
	k := o.keys[key]
	if k == nil {
		k = &keyOrder{key: key, last: make([]lastRequests, o.nodes)}
		o.keys[key] = k
	}
	c := &call{order: o, key: k, owner: o.owner(owner)}
	c.ref()
	return c
}

func (c *call) end() {
	c.order.mu.Lock()
	defer c.order.mu.Unlock()
	c.unref()
}

// ref keeps what is known of the key and the owner until unref. The order's mutex is held.
func (c *call) ref() {
	c.key.refs++
	c.owner.refs++
}

func (c *call) unref() {
	c.order.unref(c.owner)
	if c.key.refs--; c.key.refs == 0 {
		delete(c.order.keys, c.key.key)
	}
}

// queued is a request to a node that waits for earlier ones.
type queued struct {
	call  *call
	node  int
	ahead [3]chan struct{} // closed when what is ahead was answered; nil: nothing is
	mine  chan struct{}    // closed when this one was
}

// queue puts a request behind all earlier ones to the node; or behind those of the owner
// alone, if it has the lock and goes on to hold it. done has to follow.
func (c *call) queue(node int, holds bool) *queued {
	c.order.mu.Lock()
	defer c.order.mu.Unlock()
	own, all := &c.owner.nodes[node].last, &c.key.last[node]
	r := &queued{call: c, node: node, mine: make(chan struct{})}
	if holds {
		r.ahead[0] = *own
		all.holder = r.mine
	} else {
		r.ahead = [3]chan struct{}{*own, all.other, all.holder}
		all.other = r.mine
	}
	*own = r.mine
	c.ref()
	return r
}

// wait returns when the requests ahead were answered. Each is bounded by the node's time-out.
func (r *queued) wait() {
	for _, before := range r.ahead {
		if before != nil {
			<-before
		}
	}
}

func (r *queued) done() {
	close(r.mine)
	c := r.call
	c.order.mu.Lock()
	defer c.order.mu.Unlock()
	all := &c.key.last[r.node]
	for _, last := range []*chan struct{}{&c.owner.nodes[r.node].last, &all.other, &all.holder} {
		if *last == r.mine {
			*last = nil
		}
	}
	c.unref()
}
