package mutex

import (
	"sync/atomic"
	"time"
)

const (
	leapCheck = 250 * time.Millisecond // the shortest interval between readings of the wall clock
	leastLeap = 100 * time.Millisecond // smaller steps are ordinary corrections
)

// leapWatch notices when the wall clock leaps ahead. That is the only sign that a virtual machine
// was paused by its host: all of its clocks stood still, and the wall clock is set afterwards.
// A leap may also be a mere correction, so it ends no hold. A renewal finds out which it was.
type leapWatch struct {
	gates *gateTable
	every time.Duration

	holds   atomic.Int64 // that have not ended
	planned atomic.Bool
	ahead   atomic.Int64 // Clock.WallAhead at the last check
}

// count notes that a hold begins (1) or ends (-1), and plans a check if one is needed.
func (w *leapWatch) count(change int64) {
	if w.holds.Add(change) > 0 && !w.planned.Load() && !w.planned.Swap(true) {
		time.AfterFunc(w.every, w.check)
	}
}

// check has all holds renewed if the wall clock has leapt since the last check.
func (w *leapWatch) check() {
	ahead := w.gates.clock.WallAhead(time.Now())
	leap := ahead - time.Duration(w.ahead.Swap(int64(ahead)))
	w.planned.Store(false)
	w.count(0)
	if leap >= leastLeap {
		for _, h := range w.gates.holders() {
			h.k.renewNow()
		}
	}
}
