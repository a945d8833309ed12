package sim_test

import (
	"testing"

	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/test/faults/sim"
)

// duelsAtFullEffort is how many two-client plans (see sim.Duel) "make full" runs.
const duelsAtFullEffort = 1000

// faultsForDuels are the deliberate bugs that only the two-client plans of sim.Duel detect, and the
// plans of sim.Make miss.
var faultsForDuels = []plantedFault{
	{"every renewal of a quarantined node counts", sim.Exclusion, duelsAtFullEffort, []edit{
		{quorumPkg.in("checkRenewal"), "nr.checkQuarantine(ctx)", "error(nil)"},
	}},
}

// No invariant may be violated in the plans of sim.Duel, in which two clients compete for one lock
// under constant faults.
func TestDuelsKeepAllLaws(t *testing.T) {
	skipIfSingleSeed(t)
	effort.Full(t, "duels")
	var all tally
	for i := range effort.Rounds[int64](10 * duelsAtFullEffort) {
		p := sim.Duel(*firstSeed + i)
		all.add(p, sim.Run(t, p, false))
	}
	t.Log(all.String())
	if all.Holds <= all.Schedules {
		t.Errorf("got %d holds in %d duels, want that the lock changes hands", all.Holds, all.Schedules)
	}
	for _, b := range all.Broken {
		t.Errorf("%s: %s\ngo test ./test/faults/sim -run TestSchedules -duels -seed=%d", b.Law, b.Text, b.Seed)
	}
}
