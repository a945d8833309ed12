// Package progress runs each load of internal/testing/progress on each kind of backend, in virtual
// time. Each such pair is called a cell. With -v it prints the figures of every cell.
package progress

import (
	"context"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/internal/testing/progress"
)

func allLoads() []progress.Load { return append(progress.Loads(), progress.CompoundLoads()...) }

func TestProgress(t *testing.T) {
	for _, s := range allSystems() {
		t.Run(s.name, func(t *testing.T) {
			s.requireEffort(t, "progress on some backends")
			for _, load := range allLoads() {
				t.Run(load.Name, func(t *testing.T) { checkLoadOnSystem(t, s, load) })
			}
		})
	}
}

// checkLoadOnSystem runs a load on a system, and fails if a metric is out of bounds and knownMisses
// does not excuse it. A combination in knownMisses is marked as skipped even if it happens to meet
// its bounds, so that it never counts as passed.
func checkLoadOnSystem(t *testing.T, s system, load progress.Load) {
	if load.Heavy {
		effort.Long(t, "progress under heavy loads")
		if strings.HasPrefix(s.name, "redis") {
			t.Skip("not checked: heavy loads on miniredis, whose scripts would take minutes of CPU")
		}
	}
	got := measure(t, s, load)
	t.Log(got)
	misses := load.Judge(got, s.traits)
	var causes []string
	for _, known := range knownMisses {
		if known.covers(s, load) {
			causes = append(causes, known.cause)
			misses = slices.DeleteFunc(misses, known.explains)
		}
	}
	for _, miss := range misses {
		t.Error(miss)
	}
	if len(causes) > 0 {
		t.Skip("KNOWN MISS of progress: " + strings.Join(causes, "; "))
	}
}

func measure(t *testing.T, s system, load progress.Load) (got progress.Figures) {
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(time.Minute) }) // let the backends' last requests end
		open := s.start(t)
		var err error
		got, err = progress.Run(t.Context(), load, func(p *progress.Process) (backend.Backend, error) {
			b, err := open(p)
			if err == nil {
				t.Cleanup(func() { shutDown(b) })
			}
			return b, err
		})
		if err != nil {
			t.Fatal(err)
		}
	})
	return got
}

func shutDown(b backend.Backend) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	_ = backend.Close(ctx, b) // Close fails in a process that was killed
}
