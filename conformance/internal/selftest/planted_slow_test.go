package selftest_test

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/conformance/internal/suite"
	"github.com/distmutex/distmutex/internal/testing/effort"
)

// loadIDs returns the cases of every backend that go to size and to the edges.
func loadIDs() []string {
	return slices.DeleteFunc(suite.IDs(), func(id string) bool {
		group, name, _ := strings.Cut(id, "/")
		return name != "collisions" && !slices.Contains([]string{"edge", "busy", "churn", "size"}, group)
	})
}

// stallsOnce makes a sound backend whose nth call arrives only when the leases of a case have run out.
func stallsOnce(n int64) suite.Harness {
	var calls atomic.Int64
	stalling := hook(func(ctx context.Context, c backend.Call) (backend.Reply, error) {
		time.Sleep(50 * time.Millisecond) // so that a load has few rounds
		if calls.Add(1) == n {
			time.Sleep(21 * time.Second)
		}
		return c.Next(ctx)
	})
	h := harness(nil)
	h.New = func(t testing.TB) backend.Backend { return stalling(newMemory(t)) }
	return suite.WithStalls(h, func() time.Duration { return 0 })
}

func TestALeaseThatRunsOutFailsNoLoad(t *testing.T) {
	effort.Full(t, "the loads with one slow call")
	for _, id := range loadIDs() {
		for n := range int64(20) {
			timeOfCase(t, stallsOnce(n+1), id)
		}
	}
}
