package sim

import (
	"time"

	"github.com/distmutex/distmutex/backend"
)

const (
	ms               = time.Millisecond
	maxTTL           = 400 * ms   // the longest term of any client
	maxFloorDistance = maxTTL / 4 // how far a client's floor may be from a node's clock
	maxClockOffset   = 25 * ms    // the largest error of a healthy node's clock
	numSingleKeys    = 2          // the number of keys that are locked individually
	faultsEnd        = 1500 * ms  // counted from the start of the run
	day              = 24 * time.Hour
)

// quarantineTime is how long the quorum ignores a node that may have lost data. It exceeds the
// longest TTL. It also exceeds 2*maxFloorDistance + 2*maxClockOffset, the time that the clock needs
// to pass the values of the lost token counters.
const quarantineTime = maxTTL + maxTTL/100 + 2*ms + 4*maxClockOffset

// MinCounterLife is the smallest safe Plan.Life. If a node loses a token counter, this is long
// enough for the other nodes to keep their counters until that node is back in use.
const MinCounterLife = 2*quarantineTime + maxTTL

// counterLifeAfterRelease is how long a node keeps a released key's token counter, counted from
// when the node's clock reaches the counter's value. It is the worst case of a counter that
// expires early. One millisecond suffices, because no simulated clock is set back.
const counterLifeAfterRelease = maxFloorDistance + ms

// Mode says which kinds of faults a plan has, and so which laws apply.
type Mode int

const (
	Rough   Mode = iota // network and client faults, freezes, and crashes that keep all data
	Amnesia             // like Rough, and nodes lose data and are quarantined
	Jump                // like Rough, and one node's clock jumps far ahead
	Beyond              // like Rough, plus faults that can break mutual exclusion: see Wild
)

// Wild is a kind of fault under which the lock can't guarantee mutual exclusion.
type Wild int

const (
	Tame      Wild = iota
	Forgetful      // nodes lose data and are not quarantined
	Racing         // clocks run faster or slower than the drift allowance permits
	Jumping        // any number of clocks jump ahead, by arbitrary amounts
	Stealing       // locks are deleted by hand
	numWilds
)

// Plan is one schedule: all random choices that are made before the run. What happens to each
// message is derived from Seed during the run.
type Plan struct {
	Seed    int64
	Mode    Mode
	Wild    Wild
	Nodes   []NodePlan
	Clients []ClientPlan
	Faults  []Fault

	TTL         time.Duration
	NodeTimeout time.Duration
	Latency     time.Duration // the longest one-way delay of a normal message
	Slow        int           // the percentage of messages that are delayed, by up to two TTLs
	Twice       int           // the percentage of messages that are sent twice
	Life        time.Duration // how long a token counter is kept after its last use
	Fresh       bool          // the initial counters also expire after Life, instead of after a day

	// Shortens makes a release shorten the lifetime of the key's token counter, so that
	// counters expire within a run.
	Shortens bool

	// Passive makes the nodes leave the release of a refused attempt to the quorum, as those of
	// redis.NewQuorum do. The quorum then breaks ties by asking again.
	Passive bool

	Waiters  bool          // nodes notify waiters of releases
	Queues   bool          // nodes keep a queue of waiters, if Waiters and Clocks are set too
	Identify bool          // nodes report their identity
	Clocks   bool          // the quorum ignores nodes whose clocks are ahead
	Several  bool          // all clients take several locks at once, during and after the faults
	Every    time.Duration // the MinHold of the clients' job; zero if they have no job
	Gifts    bool          // clients export holds to each other, during and after the faults
	Revokes  bool          // clients revoke each other's holds

	// Parks makes the nodes support Park, so that MinHold and Export keep a key locked without
	// renewals.
	Parks bool

	NodeBatches bool // the quorum sends each usual Acquire and Release in a batch

	Batches bool // a group asks for several keys at the same time
	Readers bool // clients read and write one key, during and after the faults
	Brief   bool // the run ends with the programs, without the checks of progress
	Source  bool // tokens come from an external source, through fencing.Middleware
}

// NodePlan is the initial state of a node.
type NodePlan struct {
	Offset  time.Duration // how far the node's clock is ahead
	Rate    int           // how much too fast the node's clock runs, in parts per million
	Counter backend.Token // the initial counter of each lock
	Shares  bool          // the node lets readers share a lock
}

// ClientPlan is one client process.
type ClientPlan struct {
	Offset      time.Duration // how far the client's wall clock is ahead
	Rate        int           // how much too fast the client's clock runs, in parts per million
	Loss        int           // the percentage of the client's messages lost in each direction
	TTL         time.Duration // if zero, Plan.TTL applies
	NodeTimeout time.Duration // if zero, Plan.NodeTimeout applies
	Retry       bool          // the client repeats calls that got no answer
	MinHold     time.Duration
	MaxHold     time.Duration
	RenewEvery  time.Duration
	HandOver    time.Duration
	Linger      time.Duration
	Nodes       []int    // the client's list; nil stands for all nodes, which then record no lists
	Programs    [][]Step // one for each goroutine
}

// Excludes reports whether mutual exclusion is guaranteed under this plan's faults.
func (p *Plan) Excludes() bool { return p.Wild == Tame }

// promisesValidity reports whether, under this plan, a majority of the nodes must keep a lock until
// the end of the validity that was granted to its holder.
func (p *Plan) promisesValidity() bool { return p.Wild == Tame && p.Mode != Jump }

// promisesProgress reports whether the plan leaves a majority of the nodes healthy after the
// faults, so that clients must be able to get locks.
func (p *Plan) promisesProgress() bool { return !p.Clocks || p.Wild != Racing && p.Wild != Jumping }

// exportDuration returns the duration that a client passes to Export.
func (p *Plan) exportDuration() time.Duration {
	if p.Parks {
		return 2 * maxTTL
	}
	return p.TTL
}

// longestPark returns the longest time for which MinHold or Export can leave a key locked on a node
// without renewals.
func (p *Plan) longestPark() time.Duration {
	if p.Parks {
		return max(p.Every, p.exportDuration())
	}
	return 0
}

// majority returns how many nodes make a majority.
func (p *Plan) majority() int { return len(p.Nodes)/2 + 1 }

// Make generates the random plan for a seed.
func Make(seed int64) Plan {
	r := newRandStream(seed, 1)
	p := Plan{Seed: seed, Mode: []Mode{Rough, Rough, Rough, Rough, Amnesia, Amnesia, Amnesia, Jump, Beyond, Beyond}[r.intN(10)]}
	if p.Mode == Beyond {
		p.Wild = Forgetful + Wild(r.intN(int(numWilds-Forgetful)))
	}
	size := []int{3, 3, 3, 3, 5, 5, 5, 5, 4, 1}[r.intN(10)]
	if p.Mode == Jump {
		size = []int{3, 5}[r.intN(2)]
	}
	p.TTL = r.between(100, 400).Truncate(1) * ms
	p.Latency = []time.Duration{ms / 2, ms, 2 * ms, 5 * ms}[r.intN(4)]
	p.NodeTimeout = 20*p.Latency + r.between(20*ms, 100*ms)
	p.Slow = []int{0, 0, 2, 10}[r.intN(4)]
	p.Twice = []int{0, 0, 1, 5}[r.intN(4)]
	p.Life = []time.Duration{MinCounterLife, day, day, day}[r.intN(4)]
	p.Waiters, p.Identify, p.Source = r.percent(70), r.percent(40), r.percent(10)
	p.Clocks = p.Mode == Jump || r.percent(50)
	for range size {
		p.Nodes = append(p.Nodes, p.drawNode(&r))
	}
	for range 2 + r.intN(3) {
		p.Clients = append(p.Clients, p.drawClient(&r))
	}
	for range r.intN(7) {
		p.Faults = append(p.Faults, p.drawFault(&r))
	}
	p.Faults = append(p.Faults, p.drawModeFaults(&r)...)
	p.drawSleepsAndCounters()
	p.drawLinger()
	p.drawQueues()
	p.drawPassiveNodes()
	p.drawMultiKeyPrograms()
	p.drawJobs()
	p.drawExports()
	p.drawRevocations()
	p.drawParks()
	p.drawBatches()
	p.drawCounterShortening()
	p.drawReaders()
	return p
}

// drawNode draws a node's initial state. Unless the plan is Racing, the rates of its clock and of a
// client's clock differ by less than the drift allowance of 1 %.
func (p *Plan) drawNode(r *randStream) NodePlan {
	n := NodePlan{Offset: r.between(-maxClockOffset, maxClockOffset), Rate: r.plusOrMinus(4000)}
	if p.Wild == Racing {
		n.Rate = r.plusOrMinus(60_000)
	}
	if r.percent(40) {
		// Start the token counter ahead of the clock, so that the nodes grant different tokens and
		// the quorum has to raise the smaller ones. If the node can lose its counter, start the
		// counter no further ahead than a client could raise it.
		ahead := maxFloorDistance
		switch {
		case p.Wild == Forgetful:
			// Keep the counter close to the clock. If it were further ahead, tokens would go
			// backwards when the node loses its data.
			ahead = time.Microsecond
		case p.Life == day && p.Mode != Amnesia:
			ahead = 2 * faultsEnd
		}
		n.Counter = Stamp(r.below(ahead))
	}
	return n
}

func (p *Plan) drawClient(r *randStream) ClientPlan {
	c := ClientPlan{Rate: r.plusOrMinus(4000), Loss: []int{0, 1, 3, 6}[r.intN(4)], Retry: r.percent(50)}
	switch {
	case p.Wild == Forgetful || p.Mode == Jump:
		// Give the client's clock no offset. In these modes, an offset would affect the tokens, or
		// the median with which the quorum compares each node's clock.
	case r.percent(30):
		c.Offset = []time.Duration{-time.Hour, -10 * time.Second, 150 * ms, 10 * time.Second, time.Hour}[r.intN(5)]
	default:
		c.Offset = r.between(-20*ms, 20*ms)
	}
	if r.percent(15) {
		c.MinHold = r.between(0, p.TTL/2)
	}
	if r.percent(20) {
		c.MaxHold = p.TTL + r.below(p.TTL)
	}
	switch r.intN(10) {
	case 0:
		c.RenewEvery = -1
	case 1:
		c.RenewEvery = p.TTL / 2
	}
	if c.MinHold == 0 {
		c.HandOver = []time.Duration{0, 0, p.TTL, 2 * p.TTL, -1}[r.intN(5)]
	}
	for range []int{1, 1, 1, 2, 4}[r.intN(5)] {
		c.Programs = append(c.Programs, p.drawProgram(r))
	}
	return c
}
