package sim_test

import (
	"flag"
	"os"
	"testing"
	"time"

	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/test/faults/sim"
)

var (
	replaySeedCount = flag.Int64("replays", 200, "how many seeds TestReplay runs twice")
	manySeedCount   = flag.Int64("many", 1200, "how many seeds TestManySchedules runs")
	soakTime        = flag.Duration("soak", 0, "how long TestSoak runs; zero: not at all")
)

const seedsPerChild = 100

// Two runs of the same seed must produce the same events at the same times. The child processes run
// this same test binary, so that the race detector stays enabled. The detector shuffles runnable
// goroutines, which exposes any dependence on their order.
func TestReplay(t *testing.T) {
	skipUnlessLong(t)
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	n := *replaySeedCount
	all := runOnAllCores(t, self, seedsPerChild/10, "-twice", batchesUpTo(*firstSeed, n, seedsPerChild/10))
	if int64(all.Schedules) < n {
		t.Errorf("%d seeds were run twice, want %d", all.Schedules, n)
	}
	for _, b := range all.Broken {
		t.Errorf("seed %d: %s: %s", b.Seed, b.Law, b.Text)
	}
}

// checkReplay runs a plan once more, and compares the result with the report r. That report must
// already contain its timeline, since another run to record it might not reproduce a rare
// difference.
func (s *tally) checkReplay(t *testing.T, p sim.Plan, r sim.Report) {
	if second := sim.Run(t, p, true); second.Hash != r.Hash {
		s.Broken = append(s.Broken, seedBreach{p.Seed, "replay", "two runs differ" + sim.Difference(r, second)})
	}
}

// All laws hold on thousands of schedules, without the race detector.
func TestManySchedules(t *testing.T) {
	skipUnlessLong(t)
	all := runOnAllCores(t, unchangedBinary(t), seedsPerChild, "-twice=false", batchesUpTo(*firstSeed+*replaySeedCount, *manySeedCount, seedsPerChild))
	t.Log(all.String())
	wantNoBreaches(t, all)
}

// TestSoak runs schedules on all cores for as long as -soak says. "make soak" uses it.
func TestSoak(t *testing.T) {
	if *soakTime == 0 {
		t.Skip("not a test of its own: make soak uses it to run more seeds of TestSchedules")
	}
	begun := time.Now()
	all := runOnAllCores(t, unchangedBinary(t), seedsPerChild, "-twice=false", batchesDuring(*firstSeed, seedsPerChild, *soakTime))
	t.Logf("%v\n%.0f schedules a second, from seed %d", &all, float64(all.Schedules)/time.Since(begun).Seconds(), *firstSeed)
	wantNoBreaches(t, all)
}

// skipUnlessLong skips a test that takes minutes, except in "make long".
func skipUnlessLong(t *testing.T) {
	t.Helper()
	skipIfSingleSeed(t)
	effort.Long(t, "long simulations, and planted faults")
}

// skipIfSingleSeed skips the test if the flag -seed is set.
func skipIfSingleSeed(t *testing.T) {
	t.Helper()
	if *singleSeed != 0 {
		t.Skip("-seed runs TestSchedules alone")
	}
}
