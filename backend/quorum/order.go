package quorum

import "sync"

// requestOrder makes the requests for one key reach each node in the order in which they were made.
// A release must not overtake its acquire, and the next acquire of this process must not be refused
// because of its own last lease.
//
// All nodes see attempts and releases in nearly the same order, so contending clients seldom split
// the vote. A holder's requests do not wait for those of other owners: there may be many on a slow
// node, and a renewal would come too late.
//
// Some releases are sent before their turn, since they come faster than a distant node can answer
// them one at a time. Later requests still wait for them, and for all requests ahead of them.
type requestOrder struct {
	nodes   int
	mu      sync.Mutex
	keys    map[string]*keyOrder   // the keys for which calls are running
	owners  map[string]*ownerState // the owners that may still have state on some node
	sweepAt int                    // the number of owners at which the expired ones are dropped
}

// keyOrder is the order of the requests for one key.
type keyOrder struct {
	key string

	// attemptMu is held while an attempt queues its requests, so that all nodes see the same order.
	attemptMu sync.Mutex

	refs int // the number of unfinished calls, requests and pending releases
	last []lastRequestsDone
}

// lastRequestsDone has two channels for one node. The holder channel is closed when the last
// request of a holder finishes, and the other channel when the last request of any other owner
// does. A channel is nil if its request has finished already.
type lastRequestsDone struct{ other, holder chan struct{} }

// call is one operation in progress, such as an Acquire, for one key and one owner. Its methods
// about the owner are in owner.go.
type call struct {
	order *requestOrder
	key   *keyOrder
	owner *ownerState
}

// begin starts a call. The caller must call its end method.
func (o *requestOrder) begin(key, owner string) *call {
	o.mu.Lock()
	defer o.mu.Unlock()
	k := o.keys[key]
	if k == nil {
		k = &keyOrder{key: key, last: make([]lastRequestsDone, o.nodes)}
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

// ref adds a reference to the key's and the owner's state, so that neither is dropped before unref.
// The caller must hold c.order.mu.
func (c *call) ref() {
	c.key.refs++
	c.owner.refs++
}

func (c *call) unref() {
	c.order.unref(c.owner)
	c.key.refs--
	if c.key.refs == 0 {
		delete(c.order.keys, c.key.key)
	}
}

// queuedRequest is a request's place in the order of the requests to one node.
type queuedRequest struct {
	call     *call
	node     int
	ahead    [3]chan struct{} // closed when the earlier requests are done; nil where there is none
	finished chan struct{}    // closed when this request is done

	awaited []chan struct{} // the part of ahead that has to be done before this request is sent
}

// enqueueRequest puts a request behind all earlier requests to the node. If isHolder is set, the
// request waits only for the same owner's earlier requests; set it if the owner holds the lock and
// is not releasing it. The caller must call done on the result.
func (c *call) enqueueRequest(node int, isHolder bool) *queuedRequest {
	c.order.mu.Lock()
	defer c.order.mu.Unlock()
	own := &c.owner.nodes[node].lastRequestDone
	all := &c.key.last[node]
	r := &queuedRequest{call: c, node: node, finished: make(chan struct{})}
	if isHolder {
		r.ahead[0] = *own
		all.holder = r.finished
	} else {
		r.ahead = [3]chan struct{}{*own, all.other, all.holder}
		all.other = r.finished
	}
	r.awaited = r.ahead[:]
	*own = r.finished
	c.ref()
	return r
}

// wasFirstInQueue reports whether no earlier request was running when this one was queued.
func (r *queuedRequest) wasFirstInQueue() bool { return r.ahead == [3]chan struct{}{} }

// overtakeOtherOwners lets the request be sent as soon as its owner's earlier requests are done.
func (r *queuedRequest) overtakeOtherOwners() { r.awaited = r.ahead[:1] }

// overtakeAll lets the request be sent at once. None of its owner's earlier requests may be in
// flight, or be sent later.
func (r *queuedRequest) overtakeAll() { r.awaited = nil }

// wait returns when the request may be sent.
func (r *queuedRequest) wait() { awaitDone(r.awaited) }

// awaitDone returns when the requests are done. The node's time-out limits each of them.
func awaitDone(requests []chan struct{}) {
	for _, before := range requests {
		if before != nil {
			<-before
		}
	}
}

// done lets the requests behind this one go ahead, once those that it has overtaken are done too.
func (r *queuedRequest) done() {
	awaitDone(r.ahead[len(r.awaited):])
	close(r.finished)
	c := r.call
	c.order.mu.Lock()
	defer c.order.mu.Unlock()

	// Clear each record that names this request as the last, so that the next request has nothing
	// to wait for.
	all := &c.key.last[r.node]
	for _, last := range []*chan struct{}{&c.owner.nodes[r.node].lastRequestDone, &all.other, &all.holder} {
		if *last == r.finished {
			*last = nil
		}
	}
	c.unref()
}
