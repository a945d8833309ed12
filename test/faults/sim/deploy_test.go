package sim_test

import (
	"testing"

	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/test/faults/sim"
)

// deploysAtFullEffort is how many plans of sim.Deploy "make full" runs.
const deploysAtFullEffort = 200

// faultsForDeploys are deliberate bugs in how lists of nodes keep each other out.
var faultsForDeploys = []plantedFault{
	{"a younger list counts any majority", sim.Exclusion, deploysAtFullEffort, []edit{
		{quorumPkg.in("judge"), "return surplus", "return nil"},
	}},
	{"a registration waits only for a majority", sim.Exclusion, 10 * deploysAtFullEffort, []edit{
		{quorumPkg.in("askNodes"), "s.collectFor(ctx, min(patience, maxRegisterInterval), waitForAllVotes)", ""},
	}},
	{"a park is not recorded", sim.Exclusion, 10 * deploysAtFullEffort, []edit{
		{quorumPkg.in("askNodes"), "lives[parkedPrefix+l.view.name] = parkLife", ""},
	}},
}

// No law may be broken while two clients use different lists of nodes.
func TestDeploysKeepAllLaws(t *testing.T) {
	skipIfSingleSeed(t)
	effort.Full(t, "deploys")
	var all tally
	for i := range effort.Rounds[int64](10 * deploysAtFullEffort) {
		p := sim.Deploy(*firstSeed + i)
		all.add(p, sim.Run(t, p, false))
	}
	t.Log(all.String())
	if all.Holds <= all.Schedules {
		t.Errorf("got %d holds in %d deploys, want that the lock changes hands", all.Holds, all.Schedules)
	}
	for _, b := range all.Broken {
		t.Errorf("%s: %s\ngo test ./test/faults/sim -run TestSchedules -deploys -seed=%d", b.Law, b.Text, b.Seed)
	}
}
