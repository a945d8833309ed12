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
	minority = "minority" // faults under which doc/guarantees.md promises exclusion
	beyond   = "beyond"   // worse faults: only tokens and the resource stay correct
)

// fault is one kind of fault.
type fault struct {
	name   string // with its number in the catalogue of faults
	weight int
	nodes  int  // how many nodes it affects at once
	role   role // that they have
	least  int  // how many independent nodes there have to be

	bad       bool // they count towards the limit of unhealthy nodes
	forgets   bool // they may have forgotten locks, so they are unhealthy until those have ended
	keeps     bool // they have forgotten nothing, but a quorum can't know that
	newTenure bool // they restart or are promoted, which Options.Quarantine notices
	alone     bool // all other nodes must be healthy
	clients   bool // it befalls clients
	steady    bool // it needs clients that were running before, and keep running
	clock     bool // it sets a server's clock
	sleeps    bool // it needs a client that can be suspended
	beyond    bool // it is outside the promise

	do func(*nemesis, *strike)
}

// strike is one fault that happened.
type strike struct {
	Fault  string
	Nodes  []int
	Client int // −1: none, or all
	From   int64
	To     int64

	kind  fault
	dice  *rand.Rand
	ctx   context.Context
	undue bool // it turned out to exceed the guarantees
	void  bool // it did not come about
}

// pause takes a random time, mostly a short one, or until the run ends.
func (s *strike) pause(shortest, longest time.Duration) {
	share := s.dice.Float64()
	select {
	case <-s.ctx.Done():
	case <-time.After(shortest + time.Duration(float64(longest-shortest)*share*share*share)):
	}
}

// nemesis injects faults into a world.
type nemesis struct {
	*world
	faults []fault
	dice   *rand.Rand
	wg     sync.WaitGroup
	moving sync.Mutex // one promotion at a time: there is one spare

	lock    sync.Mutex
	taken   []bool // a fault affects the node
	bad     int
	steady  int // strikes in progress that need steady clients
	shaking int // strikes in progress that affect clients
	past    []*strike
}

func newNemesis(w *world) *nemesis {
	n := &nemesis{world: w, taken: make([]bool, w.Nodes), dice: rand.New(rand.NewPCG(w.Seed, 2))}
	for _, f := range w.catalogue() {
		only := len(w.Only) == 0 && f.weight > 0 || slices.Contains(w.Only, f.name)
		if only && w.can(f) && n.fits(f) {
			n.faults = append(n.faults, f)
		}
	}
	if len(n.faults) == 0 {
		w.tb.Fatalf("no fault of mode %s is named in %q", w.Mode, w.Only)
	}
	return n
}

// catalogue lists the faults of the world's topology. Of the common faults, sentinels and clusters
// get those that lose no data and need no quorum. TestFailover makes them lose data.
func (w *world) catalogue() []fault {
	common := catalogue(w.Nodes)
	if w.Topology != independent {
		common = slices.DeleteFunc(common, func(f fault) bool { return f.forgets || f.beyond || f.least > 0 })
	}
	return append(common, w.special...)
}

// can reports whether the world has what a fault needs.
func (w *world) can(f fault) bool {
	return w.Nodes >= f.least && (!f.clock || w.moves) && (!f.sleeps || len(w.sleepers()) > 0)
}

// fits reports whether a fault belongs to the mode. Nothing is guaranteed for a single node that
// loses data or whose clock is set, except for what Options.Quarantine covers. Beyond the guarantees
// tokens still rise, unless a clock far ahead has pushed the counters and they are then lost. A run
// therefore has only one of these two faults.
func (n *nemesis) fits(f fault) bool {
	one := n.Nodes == 1
	forgets := f.forgets && !(one && f.keeps)
	switch {
	case n.Mode == minority && n.Make == quarantined && f.newTenure:
		return true
	case n.Mode == minority:
		return !f.beyond && !(one && forgets)
	case n.Seed%2 == 0:
		return !forgets || f.clock
	}
	return !f.clock
}

// mostBad returns how many nodes may be unhealthy at once. A single node may be: it has no majority
// to lose, and is just unavailable.
func (n *nemesis) mostBad() int {
	if n.Mode == minority && n.Nodes > 1 {
		return n.Nodes - (n.Nodes/2 + 1)
	}
	return n.Nodes/2 + 1
}

// run injects faults until ctx ends, then waits until everything is healthy again.
func (n *nemesis) run(ctx context.Context) {
	n.background(usual)
	f := n.draw()
	for ctx.Err() == nil {
		seed, wait := n.dice.Uint64(), time.Duration(n.dice.Int64N(int64(500*time.Millisecond)))
		s := n.begin(ctx, f, seed)
		if s != nil {
			n.wg.Go(func() { n.strike(s) })
		}
		if s != nil || n.Nodes == 1 || f.nodes < n.Nodes { // a fault of all nodes waits until the other faults are over
			f = n.draw()
		}
		select {
		case <-ctx.Done():
		case <-time.After(wait):
		}
	}
	n.wg.Wait()
	n.background(0)
}

// draw chooses a fault by weight. It prefers a missing one, so that a short run does not depend on luck.
func (n *nemesis) draw() fault {
	if missing := n.missing(); len(missing) > 0 && n.dice.IntN(4) == 0 {
		return missing[n.dice.IntN(len(missing))]
	}
	sum := 0
	for _, f := range n.faults {
		sum += max(1, f.weight)
	}
	at := n.dice.IntN(sum)
	for _, f := range n.faults {
		if at -= max(1, f.weight); at < 0 {
			return f
		}
	}
	panic("weights do not add up")
}

// begin reserves what a fault affects. It returns nil if that would exceed the limits.
func (n *nemesis) begin(ctx context.Context, f fault, seed uint64) *strike {
	n.lock.Lock()
	defer n.lock.Unlock()
	s := &strike{Fault: f.name, Client: -1, kind: f, dice: rand.New(rand.NewPCG(seed, 3)), ctx: ctx}
	suitable := n.nodesIn(f.role)
	for _, node := range s.dice.Perm(n.Nodes) {
		if len(s.Nodes) < f.nodes && !n.taken[node] && slices.Contains(suitable, node) {
			s.Nodes = append(s.Nodes, node)
		}
	}
	inside := n.Mode == minority
	switch {
	case len(s.Nodes) < f.nodes,
		f.bad && !f.alone && n.bad+f.nodes > n.mostBad(),
		f.alone && n.bad > 0,
		inside && f.clients && n.steady > 0,
		inside && f.steady && n.shaking > 0:
		return nil
	}
	n.reserve(f, s, 1)
	n.past = append(n.past, s)
	s.From = n.world.clock.Now()
	return s
}

// reserve reserves or frees what a strike needs.
func (n *nemesis) reserve(f fault, s *strike, by int) {
	for _, node := range s.Nodes {
		n.taken[node] = by > 0
	}
	if f.bad {
		n.bad += by * f.nodes
	}
	if f.steady {
		n.steady += by
	}
	if f.clients {
		n.shaking += by
	}
}

func (n *nemesis) strike(s *strike) {
	defer recoverStop()
	f := s.kind
	if f.clients {
		s.Client = s.dice.IntN(len(n.world.clients))
	}
	f.do(n, s)
	n.lock.Lock()
	s.To = n.world.clock.Now()
	n.lock.Unlock()
	if f.forgets && (n.Nodes > 1 || n.Make == quarantined) {
		select {
		case <-s.ctx.Done():
		case <-time.After(n.delay()):
		}
	}
	n.lock.Lock()
	defer n.lock.Unlock()
	n.reserve(f, s, -1)
}

// failed records that a fault could not be injected, for example because another fault kept its
// server from answering.
func (s *strike) failed(err error) bool {
	s.void = s.void || err != nil
	return err != nil
}

// missing returns the topology's own faults that were asked for, and have not happened yet.
func (n *nemesis) missing() (faults []fault) {
	n.lock.Lock()
	defer n.lock.Unlock()
	for _, f := range n.special {
		wanted := slices.ContainsFunc(n.faults, func(g fault) bool { return g.name == f.name })
		happened := slices.ContainsFunc(n.past, func(s *strike) bool { return s.Fault == f.name && s.To != 0 && !s.void })
		if wanted && !happened {
			faults = append(faults, f)
		}
	}
	return faults
}

// strikes lists what happened.
func (n *nemesis) strikes() []*strike {
	n.lock.Lock()
	defer n.lock.Unlock()
	return slices.DeleteFunc(slices.Clone(n.past), func(s *strike) bool { return s.void })
}
