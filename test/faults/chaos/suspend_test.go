package main

import (
	"testing"
	"time"

	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// This tests the harness. A machine is suspended for longer than a lease, just after it got a lock.
// Redlock measures validity by the monotonic clock, which stops meanwhile, so its hold overlaps the
// next one. The harness must report that overlap, and none with distmutex.
func TestSuspendedHolderIsFound(t *testing.T) {
	effort.Long(t, "chaos")
	f := redistest.Flavours()[0]
	for make, want := range map[string]bool{implRedlock: true, implOurs: false} {
		t.Run(make, func(t *testing.T) {
			t.Parallel()
			found, strikes := false, 0
			for seed := range 5 {
				c := smallConfig(t, f)
				c.Make, c.Seed, c.Only = make, uint64(seed), []string{"client suspended as it comes in"}
				// Leave time for several suspensions.
				c.Clients, c.Keys, c.Long, c.Acquisitions, c.Least = 2, 1, 25, 1, 15*time.Second
				w := newWorld(t, c)
				w.startClients()
				if len(w.suspendableClients()) == 0 {
					t.Skip("not checked: no machine can be suspended")
				}
				r := w.run()
				found = found || len(r.overlaps) > 0
				strikes += r.faults[c.Only[0]]
				for _, failure := range r.failures() {
					t.Error(failure)
				}
				t.Logf("seed %d: two in %d times, %d suspensions", seed, len(r.overlaps), r.faults[c.Only[0]])
				if found || !want && strikes > 0 {
					break
				}
			}
			if found != want || strikes == 0 {
				t.Errorf("two holders found: %v, want %v, in %d suspensions", found, want, strikes)
			}
		})
	}
}
