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

// fault is a mistake in the algorithm, planted into a copy of the source.
type fault struct {
	name  string
	law   sim.Law // that catches it
	seeds int64   // within so many seeds
	edits []edit
}

var faults = slices.Concat(votes, tokens, releases, transfers, revocations, parks, batches, sharing, faultsInMutex)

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

// root is the module's directory.
const root = "../../.."

// builders is how many faults are compiled and run at a time.
var builders = make(chan struct{}, runtime.NumCPU())

// Each fault is found, by the law that it breaks.
func TestSeededFaults(t *testing.T) {
	long(t)
	if len(faults) < 20 {
		t.Errorf("%d faults are planted, want at least 20", len(faults))
	}
	findFaults(t, faults, "-duels=false")
	findFaults(t, faultsForDuels, "-duels")
}

// findFaults plants each fault in a subtest, and runs the plans that the flag selects.
func findFaults(t *testing.T, faults []fault, plans string) {
	for _, f := range faults {
		t.Run(strings.ReplaceAll(f.name, " ", "-"), func(t *testing.T) {
			t.Parallel()
			builders <- struct{}{}
			defer func() { <-builders }()
			binary := build(t, t.Name()[strings.Index(t.Name(), "/")+1:], plant(t, f.edits), here)
			defer os.Remove(binary)
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute) // a fault may hang it
			defer cancel()
			all, err := child(ctx, binary, plans, "-until="+string(f.law), fmt.Sprint("-schedules=", f.seeds))
			if err != nil {
				t.Fatal(err)
			}
			b := all.broke(f.law)
			if b == nil {
				t.Fatalf("%s does not notice it in %d seeds; others: %v", f.law, f.seeds, laws(all))
			}
			t.Logf("seed %d of at most %d: %s: %s", b.Seed, f.seeds, b.Law, b.Text)
		})
	}
}

// Only make long runs the planted faults, so this tells at once that a change has left one without
// its text.
func TestPlantedFaultsHaveTheirPlace(t *testing.T) {
	for _, f := range slices.Concat(faults, faultsForDuels) {
		t.Run(f.name, func(t *testing.T) { plant(t, f.edits) })
	}
	for _, s := range slices.Concat(named, namedInMutex, slips) {
		t.Run(s.name, func(t *testing.T) { plant(t, s.wording) })
	}
}

// laws counts the breaches.
func laws(all tally) map[sim.Law]int {
	n := make(map[sim.Law]int)
	for _, b := range all.Broken {
		n[b.Law]++
	}
	return n
}
