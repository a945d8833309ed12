package progress

import (
	"slices"
	"strconv"
	"time"
)

// Load is a fleet of processes that ask for locks, with the figures that a backend should reach.
type Load struct {
	Name  string
	Heavy bool // it takes many times the CPU of the others

	MaxInFlight map[int]int // by Process.Index; the other sessions have the default

	groups         []group
	warmUp, length time.Duration // the figures are those of length, which follows warmUp
	bounds         Figures
	shareNeeds     Traits // without these, bounds.Share does not apply
}

// MaxInFlight is the rule of doc/limits.md for one of the processes that can overload a store together.
// heldLocks counts locks with the shortest TTL, and a lock with n times that TTL as one nth.
func MaxInFlight(requestsPerSecond, processes int, shortestTTL time.Duration, heldLocks int) int {
	share := int(float64(requestsPerSecond)*shortestTTL.Seconds()) / (20 * processes)
	return max(share, (heldLocks+2)/3, 1)
}

// group is a number of equal processes.
type group struct {
	processes int
	callers   []caller // of each
	network   network
	killedAt  time.Duration // zero: never
}

// caller is a source of calls for one lock.
type caller struct {
	key      string
	reads    bool
	tries    bool // it does not wait, and is due no turns
	pace     pace
	every    time.Duration // the interval of a stream
	start    time.Duration // of the first call
	deadline time.Duration // of each call; zero: none
	work     time.Duration // under the lock

	secondKey string // if set, the lock is the group of both keys
	slots     int    // if set, the lock is a semaphore
	weight    int    // the slots that a call takes; zero: one
}

func (c caller) keys() []string {
	if c.secondKey == "" {
		return []string{c.key}
	}
	return []string{c.key, c.secondKey}
}

// pace says when a caller makes its calls.
type pace uint8

const (
	once   pace = iota
	loop        // when the last one has ended, as a worker does
	stream      // at fixed intervals, each on its own goroutine, as a web server does
)

const (
	ms      = time.Millisecond
	forEver = time.Hour
	later   = 500 * ms // by then, a caller that has started at once has its lock
)

// The bounds that most loads share.
const (
	// With holds of 50 ms, a hand-over may take 25 ms: a few round trips and a short poll.
	busyIdle = 1.0 / 3

	// In a queue all get the same. Callers that give up lose their places, so their turns are a
	// matter of luck, and only starvation is wrong.
	fairShare, someShare = 0.5, 0.1

	// A stream that asks for little should have nearly all of its calls served.
	nearlyAll = 0.9

	// A caller that asks without pause sends 1,000 requests a second. One that waits for a long hold
	// should send about one.
	busyRequests, idleRequests = 200, 2
)

// Named returns the load of that name, and panics if there is none.
func Named(name string) Load {
	all := Loads()
	return all[slices.IndexFunc(all, func(l Load) bool { return l.Name == name })]
}

// Loads returns the loads on single locks. Unless one says otherwise, a round trip takes a millisecond.
func Loads() []Load {
	var (
		worker    = caller{pace: loop, start: later, work: 50 * ms}
		impatient = caller{pace: loop, start: later, work: 50 * ms, deadline: 200 * ms}
		quitter   = caller{pace: loop, start: later, deadline: time.Second}
		reader    = caller{pace: loop, start: later, work: 50 * ms, reads: true}

		writes     = caller{pace: stream, every: 25 * ms, start: later, work: ms, deadline: 500 * ms}
		reads      = caller{pace: stream, every: 25 * ms, start: later, work: ms, deadline: 500 * ms, reads: true}
		tries      = caller{pace: stream, every: 50 * ms, start: later, work: 50 * ms, tries: true}
		overlapped = caller{pace: stream, every: 100 * ms, start: later, work: 150 * ms, deadline: 250 * ms, reads: true}

		slowHold = caller{work: 2 * time.Second}
		leader   = caller{work: forEver}
		backup   = caller{work: forEver, reads: true}
		standby  = caller{start: later, work: forEver}

		narrow = network{roundTrip: 20 * ms, connections: 4} // 200 requests a second
	)
	return []Load{{
		Name:   "no deadlines",
		groups: []group{processes(16, worker)},
		warmUp: time.Second, length: 6 * time.Second,
		bounds: Figures{Idle: busyIdle, Share: fairShare, Requests: busyRequests}, shareNeeds: Ordered,
	}, {
		Name:   "deadlines",
		groups: []group{processes(8, impatient)},
		warmUp: time.Second, length: 15 * time.Second,
		bounds: Figures{Idle: busyIdle, Share: someShare, Requests: busyRequests}, shareNeeds: Ordered,
	}, {
		// A write takes ten times as long as a read, and a hand-over may take five writes.
		Name:   "slow writes",
		groups: []group{processes(12, impatient).over(network{commit: 9 * ms})},
		warmUp: time.Second, length: 20 * time.Second,
		bounds: Figures{Idle: 0.5, Share: someShare, Requests: busyRequests}, shareNeeds: Ordered,
	}, {
		// A hand-over to or from a far process takes a few of its round trips.
		Name:   "far clients",
		groups: []group{processes(6, worker), processes(2, worker).over(network{roundTrip: 50 * ms})},
		warmUp: 2 * time.Second, length: 30 * time.Second,
		bounds: Figures{Idle: 0.6, Share: someShare, Requests: busyRequests}, shareNeeds: Ordered,
	}, {
		// Calls pile up during the slow hold. Two seconds after it, the stream should have recovered.
		Name:   "writes after a slow hold",
		groups: []group{processes(1, slowHold), processes(1, writes), processes(2, worker)},
		warmUp: 4 * time.Second, length: 4 * time.Second,
		bounds: Figures{Idle: busyIdle, Share: nearlyAll, Requests: busyRequests}, shareNeeds: Ordered,
	}, {
		Name:   "reads after a slow hold",
		groups: []group{processes(1, slowHold), processes(1, reads), processes(2, worker)},
		warmUp: 4 * time.Second, length: 4 * time.Second,
		bounds: Figures{Idle: busyIdle, Share: nearlyAll, Requests: busyRequests}, shareNeeds: Ordered,
	}, {
		Name:   "readers alone",
		groups: []group{processes(1, backup), processes(3, overlapped)},
		warmUp: time.Second, length: 25 * time.Second,
		bounds: Figures{Share: 1, Requests: busyRequests}, shareNeeds: Sharing,
	}, {
		Name:   "readers of one process",
		groups: []group{processes(1, backup, overlapped)},
		warmUp: time.Second, length: 25 * time.Second,
		bounds: Figures{Share: 1, Requests: busyRequests},
	}, {
		Name:   "readers and a writer",
		groups: []group{processes(5, reader), processes(1, worker)},
		warmUp: time.Second, length: 5 * time.Second,
		bounds: Figures{Idle: busyIdle, Share: fairShare, Requests: busyRequests}, shareNeeds: Ordered,
	}, {
		Name:   "callers that only try",
		groups: []group{processes(4, tries), processes(4, worker)},
		warmUp: time.Second, length: 5 * time.Second,
		bounds: Figures{Idle: busyIdle, Share: fairShare, Requests: busyRequests}, shareNeeds: Ordered,
	}, {
		Name:   "standbys",
		groups: []group{processes(1, leader), processes(16, standby)},
		warmUp: 10 * time.Second, length: 20 * time.Second,
		bounds: Figures{Share: 1, Requests: idleRequests},
	}, {
		// The dead are ahead of the workers in the queue. Together they may cost five seconds.
		Name: "dead waiters",
		groups: []group{
			processes(1, slowHold),
			{processes: 12, callers: []caller{standby}, killedAt: 1500 * ms},
			processes(3, caller{pace: loop, start: time.Second, work: 500 * ms}),
		},
		warmUp: 2 * time.Second, length: 20 * time.Second,
		bounds: Figures{Idle: 0.3, Share: fairShare, Requests: busyRequests}, shareNeeds: Ordered,
	}, {
		// The second process has to renew ten locks meanwhile.
		Name:  "1000 waiters",
		Heavy: true,
		groups: []group{
			processes(1, onKeys("taken", 1000, leader)...),
			processes(1, append(onKeys("own", 10, leader), onKeys("taken", 1000, standby)...)...).over(narrow),
		},
		warmUp: 10 * time.Second, length: 15 * time.Second,
		bounds: Figures{Share: 1, Requests: idleRequests},
	}, {
		// Each call that gives up leaves a request in doubt or a queue entry, and releases it.
		Name:  "1000 waiters that give up",
		Heavy: true,
		groups: []group{
			processes(1, onKeys("taken", 1000, leader)...),
			processes(1, append(onKeys("own", 10, leader), onKeys("taken", 1000, quitter)...)...).over(narrow),
		},
		warmUp: time.Second, length: 20 * time.Second,
		bounds: Figures{Requests: idleRequests},
	}, {
		// The process can renew only a part of the locks that it asks for. The others have to wait.
		Name:   "more locks than renewals",
		Heavy:  true,
		groups: []group{processes(1, onKeys("shard", 2000, leader)...).over(narrow)},
		warmUp: time.Second, length: 30 * time.Second,
		bounds: Figures{Idle: 1, Share: 1, Requests: idleRequests},
	}}
}

func processes(n int, callers ...caller) group { return group{processes: n, callers: callers} }

func (g group) over(n network) group {
	g.network = n
	return g
}

// onKeys returns n copies of c, each with a key of its own.
func onKeys(prefix string, n int, c caller) (all []caller) {
	for i := range n {
		c.key = prefix + strconv.Itoa(i)
		all = append(all, c)
	}
	return all
}
