package sim_test

import (
	"strings"
	"testing"

	"github.com/distmutex/distmutex/test/faults/sim"
)

// replaySeed runs one seed, and logs its plan and its whole timeline.
func replaySeed(t *testing.T, seed int64) {
	p := planOf(seed)
	r := sim.Run(t, p, true)
	t.Logf("%v\n%s\ntrace %x", &p, strings.Join(r.Timeline, "\n"), r.Hash)
	for _, b := range r.Breaches {
		t.Error(b)
	}
	if len(r.Breaches) > 0 {
		logShrunkPlan(t, seed, r.Breaches[0].Law)
	}
}

// logShrunkPlan shows the smallest part of a seed's schedule that still breaks the law.
func logShrunkPlan(t *testing.T, seed int64, law sim.Law) {
	t.Helper()
	p := sim.Shrink(planOf(seed), func(p sim.Plan) bool {
		r := sim.Run(t, p, false)
		return r.Broke(law)
	})
	r := sim.Run(t, p, true)
	t.Logf("what is left of it when all is left out that %s can do without; run it by\n\n    go test ./test/faults/sim -run TestSchedules -duels=%t -deploys=%t -batches=%t -seed=%d\n\n%v\n%s",
		law, *useDuels, *useDeploys, *useBatches, seed, &p, strings.Join(r.Timeline, "\n"))
}
