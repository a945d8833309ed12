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
	replays = flag.Int64("replays", 200, "how many seeds TestReplay runs twice")
	many    = flag.Int64("many", 1200, "how many seeds TestManySchedules runs")
	soak    = flag.Duration("soak", 0, "how long TestSoak runs; zero: not at all")
)

const batch = 100 // seeds that a child runs

// The same seed makes the same events in the same instants. The children run this binary:
// under the race detector the scheduler shuffles what it could run next, so whatever
// depends on that shows.
func TestReplay(t *testing.T) {
	long(t)
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	n := *replays
	all := shared(t, self, batch/10, "-twice", upTo(*first, n, batch/10))
	if int64(all.Schedules) < n {
		t.Errorf("%d seeds were run twice, want %d", all.Schedules, n)
	}
	for _, b := range all.Broken {
		t.Errorf("seed %d: %s: %s", b.Seed, b.Law, b.Text)
	}
}

// again runs a plan once more and compares. r needs its timeline, since a rare difference may not come again.
func (s *tally) again(t *testing.T, p sim.Plan, r sim.Report) {
	if second := sim.Run(t, p, true); second.Hash != r.Hash {
		s.Broken = append(s.Broken, broken{p.Seed, "replay", "two runs differ" + sim.Difference(r, second)})
	}
}

// All laws hold on thousands of schedules, without the race detector.
func TestManySchedules(t *testing.T) {
	long(t)
	all := shared(t, unchanged(t), batch, "-twice=false", upTo(*first+*replays, *many, batch))
	t.Log(all.String())
	judge(t, all)
}

// As many schedules as there is time for, on all cores: make soak.
func TestSoak(t *testing.T) {
	if *soak == 0 {
		t.Skip("not a test of its own: make soak uses it to run more seeds of TestSchedules")
	}
	begun := time.Now()
	all := shared(t, unchanged(t), batch, "-twice=false", during(*first, batch, *soak))
	t.Logf("%v\n%.0f schedules a second, from seed %d", &all, float64(all.Schedules)/time.Since(begun).Seconds(), *first)
	judge(t, all)
}

// long skips a test that takes minutes outside make long.
func long(t *testing.T) {
	t.Helper()
	alone(t)
	effort.Long(t, "long simulations, and planted faults")
}

// alone skips a test that is none of one seed's.
func alone(t *testing.T) {
	t.Helper()
	if *seed != 0 {
		t.Skip("-seed runs TestSchedules alone")
	}
}
