package sim_test

import (
	"context"
	"fmt"
	"os"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/distmutex/distmutex/test/faults/sim"
)

// plantedFault is a mistake in the algorithm, planted into a copy of the source.
type plantedFault struct {
	name     string
	law      sim.Law // the law that catches the fault
	maxSeeds int64   // the fault must be found within this many seeds
	edits    []edit
}

var plantedFaults = slices.Concat(voteFaults, tokenFaults, releaseFaults, transferFaults, revocationFaults, parkFaults, sharingFaults, faultsInMutex)

// The packages in which faults are planted, besides mutex.
var (
	backendPkg = scope{dir: "backend"}
	clockPkg   = scope{dir: "internal/clock"}
	fencingPkg = scope{dir: "fencing"}
	modelPkg   = scope{dir: "internal/testing/redismodel"}
	quorumPkg  = scope{dir: "backend/quorum"}
	retryPkg   = scope{dir: "retry"}
	simPkg     = scope{dir: "test/faults/sim"}
)

// rootDir is the module's directory.
const rootDir = "../../.."

// buildSlots limits how many binaries with a planted fault are built and run at a time.
var buildSlots = make(chan struct{}, runtime.NumCPU())

// Each subtest compiles one deliberate bug into the code. The simulation must then report a
// violation of the invariant that is listed for that bug.
func TestSeededFaults(t *testing.T) {
	skipUnlessLong(t)
	if len(plantedFaults) < 20 {
		t.Errorf("%d faults are planted, want at least 20", len(plantedFaults))
	}
	findFaults(t, plantedFaults, "-duels=false")
	findFaults(t, faultsForDuels, "-duels")
	findFaults(t, faultsForDeploys, "-deploys")
	findFaults(t, faultsForBatches, "-batches")
}

// findFaults checks, in a subtest for each fault, that the simulation detects it. The argument
// plans is a command-line flag that selects the kind of plans to run.
func findFaults(t *testing.T, faults []plantedFault, plans string) {
	for _, f := range faults {
		t.Run(strings.ReplaceAll(f.name, " ", "-"), func(t *testing.T) {
			t.Parallel()
			buildSlots <- struct{}{}
			defer func() { <-buildSlots }()
			binary := buildTestBinary(t, t.Name()[strings.Index(t.Name(), "/")+1:], overlayWith(t, f.edits), simDir)
			defer os.Remove(binary)
			// Set a timeout, since a planted fault may hang the child process.
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
			defer cancel()
			all, err := runInChild(ctx, binary, plans, "-until="+string(f.law), fmt.Sprint("-schedules=", f.maxSeeds))
			if err != nil {
				t.Fatal(err)
			}
			b := all.firstBreach(f.law)
			if b == nil {
				t.Fatalf("%s does not notice it in %d seeds; others: %v", f.law, f.maxSeeds, breachesByLaw(all))
			}
			t.Logf("seed %d of at most %d: %s: %s", b.Seed, f.maxSeeds, b.Law, b.Text)
		})
	}
}

// The code that each planted fault edits must still exist. A planted fault is an edit of the source
// that introduces a bug. Only "make long" runs the edited code; this quick test just applies the
// edits.
func TestPlantedFaultsHaveTheirPlace(t *testing.T) {
	for _, f := range slices.Concat(plantedFaults, faultsForDuels, faultsForDeploys, faultsForBatches) {
		t.Run(f.name, func(t *testing.T) { overlayWith(t, f.edits) })
	}
	for _, s := range slices.Concat(namedSchedules, mutexNamedSchedules, unsimulatedFaults) {
		t.Run(s.name, func(t *testing.T) { overlayWith(t, s.edits) })
	}
}

// breachesByLaw counts the breaches.
func breachesByLaw(all tally) map[sim.Law]int {
	n := make(map[sim.Law]int)
	for _, b := range all.Broken {
		n[b.Law]++
	}
	return n
}
