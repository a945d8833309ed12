package interrupt

import (
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/test/internal/plant"
)

// rootDir is the directory of the root module.
const rootDir = "../../.."

// A plantedFault is a bug that allows two holders, unless it names another problem.
type plantedFault struct {
	name string
	cell string // the subtest of TestSearch that detects the bug with one fault
	edit plant.Edit

	problem string // a part of the problem that the search has to report
}

var plantedFaults = []plantedFault{
	{
		name: "a late Obtain shortens a refreshed lock",
		cell: "plain-resending/redislock.New/ahead-in-a-race",
		edit: plant.Edit{Dir: rootDir + "/adapters/redislock", InString: true, Old: "left > tonumber(ARGV[3])", New: "false"},
	},
	{
		// This case needs lateReleaseClient. The Redis and cas backends would hide the bug, since
		// they protect themselves against their own delayed releases.
		name: "a move grants the key while its undo is under way",
		cell: "move-from-careless/Hold/ahead-in-a-race",
		edit: plant.Edit{Dir: rootDir + "/backend/move", Old: "b.pendingUndos.add(l, f)"},
	},
	{
		name: "all tries of redsync have one value",
		cell: "plain/redsync.New/behind-in-a-race",
		edit: plant.Edit{Dir: rootDir + "/adapters/redsync", Old: "c.valuePrefix, c.tries", New: "c.valuePrefix, 1"},
	},
	{
		name: "the reply to a release hides a copy that is under way",
		cell: "redis-resending/Acquire-after-Release/free",
		edit: plant.Edit{Dir: rootDir + "/backend/redis", Function: "drop", Old: "case s.strayRelease:", New: "case false:"},
	},
	{
		name:    "a batch forgets that its request may still arrive",
		cell:    "batches/Hold/ahead-in-a-race",
		edit:    plant.Edit{Dir: rootDir + "/backend/redis", Function: "endAcquire", Old: "r.Lease, &m.value, err)", New: "r.Lease, &server.Secret{}, nil)"},
		problem: "a key stayed taken",
	},
	{
		name:    "a release that a batch leaves undecided counts as done",
		cell:    "batches/Hold/ahead-in-a-race",
		edit:    plant.Edit{Dir: rootDir + "/backend/redis", Old: "answers[1+i] == usualAnswer", New: "true"},
		problem: "a key stayed taken",
	},
}

// Each planted fault is a source edit that reintroduces a bug. Only "make long" runs the edited
// code, so this quick test checks that each edit still matches the source.
func TestPlantedFaultsHaveTheirPlace(t *testing.T) {
	for _, f := range plantedFaults {
		t.Run(f.name, func(t *testing.T) { plant.Overlay(t, f.edit) })
	}
}

func TestPlantedFaultsAreFound(t *testing.T) {
	effort.Long(t, "the faults that are planted for the search")
	for _, f := range plantedFaults {
		t.Run(f.name, func(t *testing.T) {
			binary := filepath.Join(t.TempDir(), "planted")
			build := exec.CommandContext(t.Context(), "go", "test", "-c", "-race=false", "-vet=off", "-ldflags=-s -w",
				"-overlay", plant.Overlay(t, f.edit), "-o", binary)
			if out, err := build.CombinedOutput(); err != nil {
				t.Fatalf("%v: %v\n%s", build, err, out)
			}
			found := searchInChild(t, binary, "TestSearch/"+f.cell, 1)
			i := slices.IndexFunc(found.Failures, f.isShownBy)
			if i < 0 {
				t.Fatalf("%v runs of %s have not found it", found.Runs, f.cell)
			}
			t.Logf("%s: %s", found.Failures[i].Plan, found.Failures[i].Problems)
		})
	}
}

func (p plantedFault) isShownBy(f failure) bool {
	if p.problem == "" {
		return breaksExclusion(f)
	}
	return slices.ContainsFunc(f.Problems, func(problem string) bool { return strings.Contains(problem, p.problem) })
}

// breaksExclusion reports whether a failure violates mutual exclusion: a caller relies on a key
// that another caller holds or could acquire.
func breaksExclusion(f failure) bool {
	return f.Plan != "" && slices.ContainsFunc(f.Problems, func(problem string) bool {
		return strings.Contains(problem, "both have") || strings.Contains(problem, "does not keep it that long")
	})
}
