package sim

import (
	"sync"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/testing/redismodel"
)

// node simulates one Redis server of a quorum. It has locks, its own clock by which they expire,
// queues of waiters, and a quarantine after data loss.
type node struct {
	w               *world
	id              int
	clockRate       float64
	supportsReaders bool

	mu              sync.Mutex
	clockOffset     time.Duration // includes all jumps
	data            nodeData
	snapshots       []snapshot
	dataLostAt      time.Duration
	down            bool
	armedFaults     []Fault                 // see Fault.Lurks
	forgottenOwners map[owner]bool          // owners whose locks the node lost during their terms
	releasedUntil   map[owner]time.Duration // until when each released owner must get no grant
	waiting         []*listener
	queues          [numLocks]queue
	lists           []listInUse // oldest first
}

// nodeData is all that a node keeps. It is copied as a whole.
type nodeData [numLocks]redismodel.Lock[owner]

type snapshot struct {
	at   time.Duration
	data nodeData
}

// status is what a node answers.
type status int

const (
	statusYes status = iota
	statusNo
	statusFree
	statusQuarantined
)

// reply is an answer, with the node's clock when it was given.
type reply struct {
	status        status
	token         backend.Token
	first         backend.Token // the first token of the grant; see backend.Lease.First
	timeLeft      time.Duration
	parked        bool
	shared        bool // readers have the lock
	queuePosition int
	clock         time.Duration
	quarantineEnd time.Duration // the end of the node's quarantine
	lists         []string      // for a registration, the lists in use
	parts         []reply       // for a batch, the reply to each member
}

func newNode(w *world, id int, p NodePlan) *node {
	n := &node{w: w, id: id, clockRate: 1 + float64(p.Rate)/1e6, supportsReaders: p.Shares, clockOffset: p.Offset, dataLostAt: -day, forgottenOwners: make(map[owner]bool), releasedUntil: make(map[owner]time.Duration)}
	for i := range n.data {
		n.data[i].Counter, n.data[i].CounterEnds = p.Counter, day
		if w.plan.Fresh {
			n.data[i].CounterEnds = w.plan.Life
		}
	}
	n.save()
	return n
}

// clock returns the node's clock reading, counted from the start of the run.
func (n *node) clock() time.Duration {
	return time.Duration(float64(n.w.now())*n.clockRate) + n.clockOffset
}

// save takes a snapshot of the node's data, which a Rewind fault can restore.
func (n *node) save() { n.snapshots = append(n.snapshots, snapshot{n.w.now(), n.data}) }

// lock returns the current state of the key on this node.
func (n *node) lock(key int) *redismodel.Lock[owner] { return n.data[key].At(n.clock()) }

// term returns a term that begins now.
func (n *node) term(ttl time.Duration) redismodel.Term {
	return redismodel.Term{Now: n.clock(), TTL: ttl, CounterLife: n.w.plan.Life}
}

// acquire handles one acquire request. The hint is the client's clock in microseconds.
func (n *node) acquire(o owner, want backend.Lease, hint backend.Token, term time.Duration, isRepair bool) reply {
	now := n.clock()
	r := reply{status: statusYes, clock: now, quarantineEnd: n.quarantineEnds()}
	if r.quarantineEnd > 0 && !isRepair {
		r.status = statusQuarantined
		return r
	}
	if n.treatsAsReader(o) {
		return n.acquireShared(o, want, hint, term, r)
	}
	l := n.lock(o.key)
	if l.Refuses(o, now) || l.IsFree() && (want.Token == 0 || want.Ticket != "") && !n.admitTicket(o.key, want.Ticket) {
		r.status, r.token, r.shared = statusNo, l.Counter, len(l.Readers()) > 0
		if !l.IsFree() && l.Holder != o {
			r.timeLeft = l.Ends - now
		}
		return r
	}
	n.checkNotReleased(o)
	r.token, r.first = l.Grant(o, n.term(term), want.Token, redismodel.Clamp(hint, Stamp(now), maxFloorDistance))
	n.save()
	if r.quarantineEnd > 0 {
		r.status = statusQuarantined
	}
	return r
}

// checkNotReleased records a breach if the owner has been released on this node. It is called
// before a grant.
func (n *node) checkNotReleased(o owner) {
	if until, ok := n.releasedUntil[o]; ok && n.clock() < until {
		n.w.log.recordBreach(Quiet, "node %d grants lock %d to %v, which was released there", n.id, o.key, o)
	}
}

// statusOf maps the outcome of a renewal or a release to the status of its reply.
var statusOf = map[redismodel.Outcome]status{redismodel.Done: statusYes, redismodel.Free: statusFree, redismodel.Taken: statusNo}

func (n *node) renew(o owner, token backend.Token, term time.Duration) reply {
	renew := n.lock(o.key).Renew
	if n.treatsAsReader(o) {
		renew = n.lock(o.key).RenewShared
	}
	r := reply{status: statusOf[renew(o, n.term(term), token)], clock: n.clock()}
	if r.status == statusYes {
		n.save()
	}
	return r
}

// release deletes the owner's lock, and removes the ticket, if any, from the queue. If tombstone is
// set, the node rejects later acquires by that owner. If granted is set, it reserves the freed lock
// for the first waiter.
func (n *node) release(o owner, tombstone, granted bool, ticket string) reply {
	release := n.lock(o.key).Release
	if n.treatsAsReader(o) {
		release = n.lock(o.key).ReleaseShared
	}
	r := reply{status: statusOf[release(o)], clock: n.clock()}
	freed := r.status == statusYes && n.lock(o.key).IsFree()
	if freed && n.w.plan.Shortens {
		n.lock(o.key).ShortenCounter(r.clock, Stamp(r.clock), counterLifeAfterRelease)
	}
	switch {
	case ticket != "":
		n.leaveQueue(o.key, ticket, freed)
	case freed && granted && n.reserveLockForFirstWaiter(o.key):
	case freed:
		n.notifyWaiters(o.key, wakeUp{})
	}
	// Record the owner as released for good: a client omits the tombstone only if no acquire is in
	// flight, so any later grant to this owner is a bug.
	n.releasedUntil[o] = 1000 * day
	if tombstone {
		n.addTombstone(o)
	}
	n.save()
	return r
}

// addTombstone makes the node refuse any acquire of the owner that arrives later.
func (n *node) addTombstone(o owner) {
	until := n.clock() + 2*maxTTL
	n.releasedUntil[o] = until
	n.data[o.key].AddTombstone(o, until)
}

// Stamp converts a clock reading to a token.
func Stamp(clock time.Duration) backend.Token { return backend.Token((epoch + clock).Microseconds()) }

// keepsUntil returns when the owner's lock expires on the node, or zero if the node does not have
// it. It also reports whether a fault has ever erased that lock or shortened its term.
func (n *node) keepsUntil(o owner) (until time.Duration, forgot bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if ends, ok := holdersOf(n.lock(o.key))[o]; ok {
		return n.w.now() + time.Duration(float64(ends-n.clock())/n.clockRate), n.forgottenOwners[o]
	}
	return 0, n.forgottenOwners[o]
}
