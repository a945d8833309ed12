package sim_test

import (
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"testing"

	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/test/faults/sim"
)

var (
	singleSeed      = flag.Int64("seed", 0, "run this seed alone, and show its timeline")
	firstSeed       = flag.Int64("first", 1, "the first seed")
	seedCount       = flag.Int64("schedules", effort.Rounds[int64](100), "how many seeds TestSchedules runs in this process")
	stopAtLaw       = flag.String("until", "", "end at the first breach of this law")
	runTwice        = flag.Bool("twice", false, "run each seed twice, and compare")
	printTally      = flag.Bool("tally", false, "print the sum of all runs as JSON")
	onlyReaders     = flag.Bool("readers", false, "skip the seeds that have no readers")
	useDuels        = flag.Bool("duels", false, "draw plans with sim.Duel")
	useDeploys      = flag.Bool("deploys", false, "draw plans with sim.Deploy")
	useBatches      = flag.Bool("batches", false, "send each usual Acquire and Release in a batch")
	useReducedPlans = flag.Bool("former", false, "run plans as Plan.Former returns them: single locks, and no suspended machines")
)

// planOf returns the plan of a seed, of the kind that the flags select.
func planOf(seed int64) sim.Plan {
	if *useDuels {
		return sim.Duel(seed)
	}
	if *useDeploys {
		return sim.Deploy(seed)
	}
	p := sim.Make(seed)
	if *useReducedPlans {
		p = p.Former()
	}
	p.NodeBatches = *useBatches
	return p
}

// tally is the sum of many runs.
type tally struct {
	Schedules, Attempts, Holds, Turns, Reads, Together, Writes, Stale int

	Hash   uint64 // a hash of all events, to check that a refactoring keeps the behaviour
	Net    sim.MessageCounts
	Faults map[string]int
	Broken []seedBreach `json:",omitempty"`
}

// seedBreach is a seed that broke a law.
type seedBreach struct {
	Seed int64
	Law  sim.Law
	Text string
}

func (s *tally) add(p sim.Plan, r sim.Report) {
	s.Schedules++
	s.Hash += r.Hash
	s.Attempts += r.Attempts
	s.Holds += r.Holds
	s.Turns += r.Turns
	s.Reads += r.Reads
	s.Together += r.Together
	s.Writes += r.Writes
	s.Stale += r.Stale
	s.Net.Add(r.Net)
	if s.Faults == nil {
		s.Faults = make(map[string]int)
	}
	for _, f := range p.Faults {
		s.Faults[f.Kind.String()]++
	}
	for _, b := range r.Breaches {
		s.Broken = append(s.Broken, seedBreach{p.Seed, b.Law, b.Text})
	}
}

func (s *tally) merge(o tally) {
	s.Schedules += o.Schedules
	s.Hash += o.Hash
	s.Attempts += o.Attempts
	s.Holds += o.Holds
	s.Turns += o.Turns
	s.Reads += o.Reads
	s.Together += o.Together
	s.Writes += o.Writes
	s.Stale += o.Stale
	s.Net.Add(o.Net)
	if s.Faults == nil {
		s.Faults = maps.Clone(o.Faults)
	} else {
		for kind, n := range o.Faults {
			s.Faults[kind] += n
		}
	}
	s.Broken = append(s.Broken, o.Broken...)
}

func (s *tally) String() string {
	return fmt.Sprintf("%d schedules: %d attempts, %d holds (%d of a lease handed over, %d of readers), %d writes, %d of them stale and refused;\n"+
		"%d messages (%d lost, %d without an answer, %d twice); faults: %v",
		s.Schedules, s.Attempts, s.Holds, s.Turns, s.Reads, s.Writes, s.Stale, s.Net.Messages, s.Net.Lost, s.Net.Mute, s.Net.Twice, s.Faults)
}

// firstBreach returns the first breach of a law, or nil.
func (s *tally) firstBreach(law sim.Law) *seedBreach {
	for i := range s.Broken {
		if s.Broken[i].Law == law {
			return &s.Broken[i]
		}
	}
	return nil
}

// All laws hold on every schedule. This test is slow under the race detector, so TestReplay and
// TestManySchedules run more schedules in child processes. With -seed, it replays one schedule.
func TestSchedules(t *testing.T) {
	if *singleSeed != 0 {
		replaySeed(t, *singleSeed)
		return
	}
	var all tally
	for s := *firstSeed; s < *firstSeed+*seedCount; s++ {
		p := planOf(s)
		if *onlyReaders && !p.Readers {
			continue
		}
		r := sim.Run(t, p, *runTwice)
		all.add(p, r)
		if *runTwice {
			all.checkReplay(t, p, r)
		}
		if all.firstBreach(sim.Law(*stopAtLaw)) != nil {
			break
		}
	}
	if *printTally {
		text, err := json.Marshal(all)
		if err != nil {
			t.Fatal(err)
		}
		fmt.Printf("%s%s\n", tallyPrefix, text)
		return
	}
	t.Log(all.String())
	wantNoBreaches(t, all)
}

// In this seed, two requests ask a node for its identity at the same instant. Repeated runs must
// still be identical.
func TestSimultaneousIdentityRequestsAreDeterministic(t *testing.T) {
	skipUnlessLong(t)
	p := sim.Make(677)
	first := sim.Run(t, p, false)
	for range 3 {
		if sim.Run(t, p, false).Hash != first.Hash {
			t.Fatal("two runs differ")
		}
	}
}

// These seeds once broke a law. Each runs with the features that the simulation had at that time.
func TestSeedsThatBrokeALaw(t *testing.T) {
	skipIfSingleSeed(t)
	for _, s := range []int64{
		// A renewal restored the lock on a node, the restoration was undone, and then an acquire
		// arrived.
		100000293, 100000752, 100059936, 100189880,
		100074268, 100189612, 100371180, // MinHold applied to a grant that arrived late
		100020348, 100365712, 100029991, 100345424, // the checks reported a false violation
	} {
		for _, b := range sim.Run(t, sim.Make(s).Former(), false).Breaches {
			t.Errorf("former seed %d: %v", s, b)
		}
	}
	for _, s := range []int64{
		7030036039,             // a client that raised its token claimed another owner's tokens
		7110012488, 7110141747, // a lease was renewed while its clean-up was in flight
		7090016184, // the checks reported a false violation
	} {
		for _, b := range sim.Run(t, sim.Make(s).Prompt(), false).Breaches {
			t.Errorf("seed %d: %v", s, b)
		}
	}
	for _, s := range []int64{
		8800003683, // the checks wrongly reported a breach in this plan, which has queues
		1011433,    // a false alarm: the client was stopped before it learned of its grant
	} {
		for _, b := range sim.Run(t, sim.Make(s).Single(), false).Breaches {
			t.Errorf("seed %d: %v", s, b)
		}
	}
	for _, s := range []int64{
		7259, // MinHold asked for a term longer than a node's quarantine
	} {
		for _, b := range sim.Run(t, sim.Make(s), false).Breaches {
			t.Errorf("seed %d: %v", s, b)
		}
	}
}

// wantNoBreaches fails the test if a law was broken, and shows the schedule of the first breach.
func wantNoBreaches(t *testing.T, all tally) {
	t.Helper()
	narrow := all.Stale == 0 || all.Turns == 0 || all.Together == 0
	// Duels and deploys are allowed narrow coverage, since they have only one goroutine for each client.
	if len(all.Faults) == 0 || narrow && !*useDuels && !*useDeploys {
		t.Errorf("the schedules show too little: %v", &all)
	}
	for _, b := range all.Broken {
		t.Errorf("seed %d: %s: %s", b.Seed, b.Law, b.Text)
	}
	if len(all.Broken) > 0 {
		logShrunkPlan(t, all.Broken[0].Seed, all.Broken[0].Law)
	}
}
