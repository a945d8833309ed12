package progress

import (
	"slices"
	"strconv"
	"time"
)

// Load is a fleet of processes that ask for locks, with the figures that a backend should reach.
type Load struct {
	Name  string
	Heavy bool // the load takes many times the CPU of other loads

	MaxInFlight map[int]int // by Process.Index; a process without an entry uses the default

	groups         []processGroup
	warmUp, length time.Duration // the durations of the warm-up, and of the measurement after it
	bounds         Figures

	// fairnessTraits are the guarantees that a backend must have for bounds.Share to apply.
	fairnessTraits Traits
}

// MaxInFlight computes the limit that doc/guarantees.md recommends for each of several processes that
// together can overload a store. In heldLocks, a lock with the shortest TTL counts as 1, and a lock
// with n times that TTL as 1/n.
func MaxInFlight(requestsPerSecond, processes int, shortestTTL time.Duration, heldLocks int) int {
	share := int(float64(requestsPerSecond)*shortestTTL.Seconds()) / (20 * processes)
	return max(share, (heldLocks+2)/3, 1)
}

// processGroup is a number of equal processes.
type processGroup struct {
	processes int
	callers   []caller // the callers in each process
	network   network
	killedAt  time.Duration // zero if the processes are never killed
}

// caller is a source of calls for one lock.
type caller struct {
	key      string
	isReader bool

	// onlyTries is set if the caller never waits for the lock, and so is not owed a fair share.
	onlyTries bool

	pace     pace
	interval time.Duration // the time between calls, for paceStream and paceTicks
	start    time.Duration // the delay before the first call
	deadline time.Duration // each call's time-out; zero for none
	holdTime time.Duration

	secondKey string // if set, the lock is the group of both keys
	slots     int    // if set, the lock is a semaphore
	weight    int    // the slots that a call takes; zero means one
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
	paceOnce   pace = iota
	paceLoop        // calls again when the last call has ended, as a worker does
	paceStream      // calls at fixed intervals, concurrently, as a web server does
	paceTicks       // is like paceStream, but all processes call at the same moments, as cron jobs do
)

const (
	ms             = time.Millisecond
	endlessHold    = time.Hour
	lateStartDelay = 500 * ms // by then, a caller that has started at once has its lock
)

// The bounds that most loads share.
const (
	// maxContendedIdleFraction limits the fraction of the time for which a contended lock is
	// unused. With holds of 50 ms, it allows 25 ms for a hand-over: a few round trips and a short
	// poll.
	maxContendedIdleFraction = 1.0 / 3

	// These are lower bounds for Figures.Share. fairShare applies to callers that stay in a queue,
	// which serves all equally. Callers that time out lose their places and depend on luck, so
	// nonStarvingShare only rules out starvation.
	fairShare, nonStarvingShare = 0.5, 0.1

	// minStreamSuccessRate is the fraction of calls that must succeed for a caller that takes the
	// lock briefly at fixed intervals.
	minStreamSuccessRate = 0.9

	// These limit one caller's requests per second. maxBusyRequestRate applies on a busy lock,
	// where a caller that spins would send 1,000. maxIdleRequestRate applies to a caller that waits
	// for a long hold to end, and should send about one.
	maxBusyRequestRate, maxIdleRequestRate = 200, 2
)

// Named returns the load of that name, and panics if there is none.
func Named(name string) Load {
	all := Loads()
	return all[slices.IndexFunc(all, func(l Load) bool { return l.Name == name })]
}

// Loads returns the workloads that use neither semaphores nor groups of keys. A round trip takes a
// millisecond, unless a workload sets its own.
func Loads() []Load {
	var (
		worker    = caller{pace: paceLoop, start: lateStartDelay, holdTime: 50 * ms}
		impatient = caller{pace: paceLoop, start: lateStartDelay, holdTime: 50 * ms, deadline: 200 * ms}
		quitter   = caller{pace: paceLoop, start: lateStartDelay, deadline: time.Second}
		reader    = caller{pace: paceLoop, start: lateStartDelay, holdTime: 50 * ms, isReader: true}

		writes     = caller{pace: paceStream, interval: 25 * ms, start: lateStartDelay, holdTime: ms, deadline: 500 * ms}
		reads      = caller{pace: paceStream, interval: 25 * ms, start: lateStartDelay, holdTime: ms, deadline: 500 * ms, isReader: true}
		tries      = caller{pace: paceStream, interval: 50 * ms, start: lateStartDelay, holdTime: 50 * ms, onlyTries: true}
		overlapped = caller{pace: paceStream, interval: 100 * ms, start: lateStartDelay, holdTime: 150 * ms, deadline: 250 * ms, isReader: true}

		slowHold = caller{holdTime: 2 * time.Second}
		leader   = caller{holdTime: endlessHold}
		backup   = caller{holdTime: endlessHold, isReader: true}
		standby  = caller{start: lateStartDelay, holdTime: endlessHold}

		narrow = network{roundTrip: 20 * ms, connections: 4} // 200 requests a second
	)
	return []Load{{
		Name:   "no deadlines",
		groups: []processGroup{groupOf(16, worker)},
		warmUp: time.Second, length: 6 * time.Second,
		bounds: Figures{Idle: maxContendedIdleFraction, Share: fairShare, Requests: maxBusyRequestRate}, fairnessTraits: Ordered,
	}, {
		Name:   "deadlines",
		groups: []processGroup{groupOf(8, impatient)},
		warmUp: time.Second, length: 15 * time.Second,
		bounds: Figures{Idle: maxContendedIdleFraction, Share: nonStarvingShare, Requests: maxBusyRequestRate}, fairnessTraits: Ordered,
	}, {
		// A write takes ten times as long as a read, and a hand-over may take five writes.
		Name:   "slow writes",
		groups: []processGroup{groupOf(12, impatient).withNetwork(network{extraWriteTime: 9 * ms})},
		warmUp: time.Second, length: 20 * time.Second,
		bounds: Figures{Idle: 0.5, Share: nonStarvingShare, Requests: maxBusyRequestRate}, fairnessTraits: Ordered,
	}, {
		// A hand-over to or from a far process takes a few of its round trips.
		Name:   "far clients",
		groups: []processGroup{groupOf(6, worker), groupOf(2, worker).withNetwork(network{roundTrip: 50 * ms})},
		warmUp: 2 * time.Second, length: 30 * time.Second,
		bounds: Figures{Idle: 0.6, Share: nonStarvingShare, Requests: maxBusyRequestRate}, fairnessTraits: Ordered,
	}, {
		// Calls pile up during the slow hold. Measuring starts two seconds after that hold ends,
		// when the periodic writer's calls should succeed again.
		Name:   "writes after a slow hold",
		groups: []processGroup{groupOf(1, slowHold), groupOf(1, writes), groupOf(2, worker)},
		warmUp: 4 * time.Second, length: 4 * time.Second,
		bounds: Figures{Idle: maxContendedIdleFraction, Share: minStreamSuccessRate, Requests: maxBusyRequestRate}, fairnessTraits: Ordered,
	}, {
		Name:   "reads after a slow hold",
		groups: []processGroup{groupOf(1, slowHold), groupOf(1, reads), groupOf(2, worker)},
		warmUp: 4 * time.Second, length: 4 * time.Second,
		bounds: Figures{Idle: maxContendedIdleFraction, Share: minStreamSuccessRate, Requests: maxBusyRequestRate}, fairnessTraits: Ordered,
	}, {
		Name:   "readers alone",
		groups: []processGroup{groupOf(1, backup), groupOf(3, overlapped)},
		warmUp: time.Second, length: 25 * time.Second,
		bounds: Figures{Share: 1, Requests: maxBusyRequestRate}, fairnessTraits: Sharing,
	}, {
		Name:   "readers of one process",
		groups: []processGroup{groupOf(1, backup, overlapped)},
		warmUp: time.Second, length: 25 * time.Second,
		bounds: Figures{Share: 1, Requests: maxBusyRequestRate},
	}, {
		Name:   "readers and a writer",
		groups: []processGroup{groupOf(5, reader), groupOf(1, worker)},
		warmUp: time.Second, length: 5 * time.Second,
		bounds: Figures{Idle: maxContendedIdleFraction, Share: fairShare, Requests: maxBusyRequestRate}, fairnessTraits: Ordered,
	}, {
		Name:   "callers that only try",
		groups: []processGroup{groupOf(4, tries), groupOf(4, worker)},
		warmUp: time.Second, length: 5 * time.Second,
		bounds: Figures{Idle: maxContendedIdleFraction, Share: fairShare, Requests: maxBusyRequestRate}, fairnessTraits: Ordered,
	}, {
		Name:   "standbys",
		groups: []processGroup{groupOf(1, leader), groupOf(16, standby)},
		warmUp: 10 * time.Second, length: 20 * time.Second,
		bounds: Figures{Share: 1, Requests: maxIdleRequestRate},
	}, {
		// The killed waiters are ahead of the workers in the queue. In total, they may keep the
		// lock idle for five seconds.
		Name: "dead waiters",
		groups: []processGroup{
			groupOf(1, slowHold),
			{processes: 12, callers: []caller{standby}, killedAt: 1500 * ms},
			groupOf(3, caller{pace: paceLoop, start: time.Second, holdTime: 500 * ms}),
		},
		warmUp: 2 * time.Second, length: 20 * time.Second,
		bounds: Figures{Idle: 0.3, Share: fairShare, Requests: maxBusyRequestRate}, fairnessTraits: Ordered,
	}, {
		// The second process has to keep renewing ten locks of its own while it waits for 1000
		// others.
		Name:  "1000 waiters",
		Heavy: true,
		groups: []processGroup{
			groupOf(1, callersOnSeparateKeys("taken", 1000, leader)...),
			groupOf(1, append(callersOnSeparateKeys("own", 10, leader), callersOnSeparateKeys("taken", 1000, standby)...)...).withNetwork(narrow),
		},
		warmUp: 10 * time.Second, length: 15 * time.Second,
		bounds: Figures{Share: 1, Requests: maxIdleRequestRate},
	}, {
		// Each call that times out has to send a release, to undo its queue entry or a request
		// whose outcome is unknown.
		Name:  "1000 waiters that give up",
		Heavy: true,
		groups: []processGroup{
			groupOf(1, callersOnSeparateKeys("taken", 1000, leader)...),
			groupOf(1, append(callersOnSeparateKeys("own", 10, leader), callersOnSeparateKeys("taken", 1000, quitter)...)...).withNetwork(narrow),
		},
		warmUp: time.Second, length: 20 * time.Second,
		bounds: Figures{Requests: maxIdleRequestRate},
	}, {
		// The process asks for more locks than its link lets it renew, so the callers for the
		// excess locks have to wait.
		Name:   "more locks than renewals",
		Heavy:  true,
		groups: []processGroup{groupOf(1, callersOnSeparateKeys("shard", 2000, leader)...).withNetwork(narrow)},
		warmUp: time.Second, length: 30 * time.Second,
		bounds: Figures{Idle: 1, Share: 1, Requests: maxIdleRequestRate},
	}}
}

// SimultaneousCalls returns a load that often splits the votes of a quorum.
func SimultaneousCalls() Load {
	job := caller{pace: paceTicks, interval: 500 * ms, holdTime: 5 * ms, deadline: 400 * ms}
	return Load{
		Name:   "simultaneous calls",
		groups: []processGroup{groupOf(4, job)},
		warmUp: 1250 * ms, length: 10 * time.Second,
		bounds: Figures{Idle: 0.1, Share: minStreamSuccessRate, Requests: maxBusyRequestRate},
	}
}

// AfterManyTurns returns a load of short holds, which is measured after the lock has been busy for
// the given time. From then on, it allows a few tenths of a second for each hand-over.
func AfterManyTurns(busy time.Duration) Load {
	worker := caller{pace: paceLoop, holdTime: 10 * ms}
	return Load{
		Name:   "after many turns",
		groups: []processGroup{groupOf(2, worker)},
		warmUp: busy, length: 8 * time.Second,
		bounds: Figures{Idle: 0.99, Share: nonStarvingShare, Requests: maxBusyRequestRate},
	}
}

func groupOf(n int, callers ...caller) processGroup {
	return processGroup{processes: n, callers: callers}
}

func (g processGroup) withNetwork(n network) processGroup {
	g.network = n
	return g
}

// callersOnSeparateKeys returns n copies of c, each with a key of its own.
func callersOnSeparateKeys(prefix string, n int, c caller) (all []caller) {
	for i := range n {
		c.key = prefix + strconv.Itoa(i)
		all = append(all, c)
	}
	return all
}
