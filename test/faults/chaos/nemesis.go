package main

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"time"
)

// The modes of a run.
const (
	modeMinority         = "minority" // faults under which doc/guarantees.md promises exclusion
	modeBeyondGuarantees = "beyond"   // worse faults: only tokens and the resource stay correct
)

// fault is one kind of fault.
type fault struct {
	name     string // the name that reports and the flag -only use
	weight   int
	nodes    int  // how many nodes it affects at once
	role     role // the role of the affected nodes
	minNodes int  // how many independent nodes the fault needs

	unhealthy bool // the affected nodes count towards maxUnhealthy

	// mayLoseLocks means that the nodes may have forgotten locks, so they are unhealthy until those
	// locks have expired.
	mayLoseLocks bool

	// keepsData means that the nodes lose no data in this fault, although a quorum can't know that.
	keepsData bool

	restartsOrPromotes bool // the nodes restart or are promoted, which the guard notices
	keepsProcess       bool // the nodes lose all data without a restart, which looks like a flush by default
	needsOthersHealthy bool // all other nodes must be healthy
	hitsClients        bool

	// needsUndisturbedClients means that the clients must be running before and throughout the
	// fault.
	needsUndisturbedClients bool

	setsClock        bool // the fault sets a server's clock
	suspendsClient   bool
	beyondGuarantees bool

	inject func(*nemesis, *injection)
}

// injection is one occurrence of a fault.
type injection struct {
	Fault  string
	Nodes  []int
	Client int // −1 if the fault affects no client, or all clients
	From   int64
	To     int64

	kind               fault
	rng                *rand.Rand
	ctx                context.Context
	exceededGuarantees bool
	aborted            bool // the fault could not be injected
}

// pause sleeps for a random time, usually a short one. It returns early if the run ends.
func (s *injection) pause(shortest, longest time.Duration) {
	share := s.rng.Float64()
	select {
	case <-s.ctx.Done():
	case <-time.After(shortest + time.Duration(float64(longest-shortest)*share*share*share)):
	}
}

// nemesis injects faults into a world.
type nemesis struct {
	*world
	faults  []fault
	rng     *rand.Rand
	wg      sync.WaitGroup
	spareMu sync.Mutex // allows one promotion at a time, since there is only one spare server

	lock           sync.Mutex
	nodeReserved   []bool // for each node, whether a fault affects it now
	unhealthyNodes int

	// faultsNeedingClients counts the active faults that have needsUndisturbedClients set.
	faultsNeedingClients int

	clientFaults int // injections in progress that affect clients
	started      []*injection
}

func newNemesis(w *world) *nemesis {
	n := &nemesis{world: w, nodeReserved: make([]bool, w.Nodes), rng: rand.New(rand.NewPCG(w.Seed, 2))}
	for _, f := range w.catalogue() {
		only := len(w.Only) == 0 && f.weight > 0 || slices.Contains(w.Only, f.name)
		if only && w.supports(f) && n.fitsMode(f) {
			n.faults = append(n.faults, f)
		}
	}
	if len(n.faults) == 0 {
		w.tb.Fatalf("no fault of mode %s is named in %q", w.Mode, w.Only)
	}
	return n
}

// catalogue returns the faults that apply to the world's topology. For sentinels and clusters it
// omits the common faults that lose data or need a quorum. TestFailover covers data loss on those
// topologies.
func (w *world) catalogue() []fault {
	common := commonFaults(w.Nodes)
	if w.Topology != independent {
		common = slices.DeleteFunc(common, func(f fault) bool { return f.mayLoseLocks || f.beyondGuarantees || f.minNodes > 0 })
	}
	return append(common, w.topologyFaults...)
}

// supports reports whether the world has what a fault needs.
func (w *world) supports(f fault) bool {
	return w.Nodes >= f.minNodes && (!f.setsClock || w.canSetClocks) && (!f.suspendsClient || len(w.suspendableClients()) > 0)
}

// fitsMode reports whether a fault may be injected in the run's mode. With a single node, losing
// data or setting the clock exceeds the guarantees, unless the guard covers the fault.
//
// Even in modeBeyondGuarantees, tokens must rise. They could fall if a clock that is far ahead
// raised the token counters, and the counters were then lost. So a run in that mode either sets
// clocks or loses data, never both.
func (n *nemesis) fitsMode(f fault) bool {
	one := n.Nodes == 1
	forgets := f.mayLoseLocks && !(one && f.keepsData)
	switch {
	case n.Mode == modeMinority && n.guardCovers(f):
		return true
	case n.Mode == modeMinority:
		return !f.beyondGuarantees && !(one && forgets)
	case n.Seed%2 == 0:
		return !forgets || f.setsClock
	}
	return !f.setsClock
}

// guardCovers reports whether a single server stays safe in a fault that may lose locks.
func (n *nemesis) guardCovers(f fault) bool {
	return f.restartsOrPromotes && (n.Make == implQuarantine || n.Make == implOurs && !f.keepsProcess)
}

// maxUnhealthy returns how many nodes may be unhealthy at once. In a run with a single node, that
// node may be unhealthy even in modeMinority: there is no majority to preserve, and the store is
// just unavailable.
func (n *nemesis) maxUnhealthy() int {
	if n.Mode == modeMinority && n.Nodes > 1 {
		return n.Nodes - (n.Nodes/2 + 1)
	}
	return n.Nodes/2 + 1
}

// run injects faults until ctx ends, then waits until everything is healthy again.
func (n *nemesis) run(ctx context.Context) {
	n.setMessageFaultRate(baseFaultRate)
	f := n.pickFault()
	for ctx.Err() == nil {
		seed, wait := n.rng.Uint64(), time.Duration(n.rng.Int64N(int64(500*time.Millisecond)))
		s := n.begin(ctx, f, seed)
		if s != nil {
			n.wg.Go(func() { n.inject(s) })
		}
		// Pick the next fault. The exception is a fault that affects all nodes and could not start:
		// keep f then, and retry it until the other faults are over.
		if s != nil || n.Nodes == 1 || f.nodes < n.Nodes {
			f = n.pickFault()
		}
		select {
		case <-ctx.Done():
		case <-time.After(wait):
		}
	}
	n.wg.Wait()
	n.setMessageFaultRate(0)
}

// pickFault chooses a random fault by weight. One time in four it chooses among missingFaults
// instead, so that even a short run is likely to include those faults.
func (n *nemesis) pickFault() fault {
	if missing := n.missingFaults(); len(missing) > 0 && n.rng.IntN(4) == 0 {
		return missing[n.rng.IntN(len(missing))]
	}
	sum := 0
	for _, f := range n.faults {
		sum += max(1, f.weight)
	}
	at := n.rng.IntN(sum)
	for _, f := range n.faults {
		if at -= max(1, f.weight); at < 0 {
			return f
		}
	}
	panic("weights do not add up")
}

// begin reserves the nodes for fault f and returns the new injection. It returns nil if f can't run
// beside the faults in progress.
func (n *nemesis) begin(ctx context.Context, f fault, seed uint64) *injection {
	n.lock.Lock()
	defer n.lock.Unlock()
	s := &injection{Fault: f.name, Client: -1, kind: f, rng: rand.New(rand.NewPCG(seed, 3)), ctx: ctx}
	suitable := n.nodesWithRole(f.role)
	for _, node := range s.rng.Perm(n.Nodes) {
		if len(s.Nodes) < f.nodes && !n.nodeReserved[node] && slices.Contains(suitable, node) {
			s.Nodes = append(s.Nodes, node)
		}
	}
	inside := n.Mode == modeMinority
	switch {
	case len(s.Nodes) < f.nodes,
		f.unhealthy && !f.needsOthersHealthy && n.unhealthyNodes+f.nodes > n.maxUnhealthy(),
		f.needsOthersHealthy && n.unhealthyNodes > 0,
		inside && f.hitsClients && n.faultsNeedingClients > 0,
		inside && f.needsUndisturbedClients && n.clientFaults > 0:
		return nil
	}
	n.reserve(f, s, 1)
	n.started = append(n.started, s)
	s.From = n.world.clock.Now()
	return s
}

// reserve reserves what an injection needs if by is 1, and frees it if by is -1.
func (n *nemesis) reserve(f fault, s *injection, by int) {
	for _, node := range s.Nodes {
		n.nodeReserved[node] = by > 0
	}
	if f.unhealthy {
		n.unhealthyNodes += by * f.nodes
	}
	if f.needsUndisturbedClients {
		n.faultsNeedingClients += by
	}
	if f.hitsClients {
		n.clientFaults += by
	}
}

func (n *nemesis) inject(s *injection) {
	defer recoverFailNow()
	f := s.kind
	if f.hitsClients {
		s.Client = s.rng.IntN(len(n.world.clients))
	}
	f.inject(n, s)
	n.lock.Lock()
	s.To = n.world.clock.Now()
	n.lock.Unlock()
	if f.mayLoseLocks && (n.Nodes > 1 || n.guardCovers(f)) {
		select {
		case <-s.ctx.Done():
		case <-time.After(n.quarantineTime()):
		}
	}
	n.lock.Lock()
	defer n.lock.Unlock()
	n.reserve(f, s, -1)
}

// failed marks the injection as aborted and returns true if err is not nil. An injection can fail,
// for example, because another fault keeps the server from answering.
func (s *injection) failed(err error) bool {
	s.aborted = s.aborted || err != nil
	return err != nil
}

// missingFaults returns the enabled topology-specific faults, such as a failover, that have not
// been injected yet.
func (n *nemesis) missingFaults() (faults []fault) {
	n.lock.Lock()
	defer n.lock.Unlock()
	for _, f := range n.topologyFaults {
		wanted := slices.ContainsFunc(n.faults, func(g fault) bool { return g.name == f.name })
		happened := slices.ContainsFunc(n.started, func(s *injection) bool { return s.Fault == f.name && s.To != 0 && !s.aborted })
		if wanted && !happened {
			faults = append(faults, f)
		}
	}
	return faults
}

// injections returns the injections that were not aborted.
func (n *nemesis) injections() []*injection {
	n.lock.Lock()
	defer n.lock.Unlock()
	return slices.DeleteFunc(slices.Clone(n.started), func(s *injection) bool { return s.aborted })
}
