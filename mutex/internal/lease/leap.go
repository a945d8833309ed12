package lease

import (
	"sync/atomic"
	"time"

	"github.com/distmutex/distmutex/internal/clock"
)

const (
	leapCheck = 250 * time.Millisecond // the shortest interval between readings of the wall clock
	leastLeap = 100 * time.Millisecond // smaller steps are ordinary corrections
)

// leapWatch notices when the wall clock leaps ahead. That is the only sign that a virtual machine
// was paused by its host: all of its clocks stood still, and the wall clock is set afterwards.
// A leap may also be a mere correction, so it ends no hold. A renewal finds out whether the lease is still good.
//
// Its timer runs only while there are holds, so a pool that is not used needs no Close.
type leapWatch struct {
	clock  *clock.Clock
	every  time.Duration
	onLeap func()

	holds   atomic.Int64 // that have not ended
	planned atomic.Bool  // the timer is set
	ahead   atomic.Int64 // Clock.WallAhead at the last check
}

func (w *leapWatch) holdBegins() {
	w.holds.Add(1)
	w.plan()
}

func (w *leapWatch) holdEnds() { w.holds.Add(-1) }

// plan sets the timer, unless it is set.
func (w *leapWatch) plan() {
	if w.planned.Load() { // the usual case, and cheaper than a write
		return
	}
	if w.planned.CompareAndSwap(false, true) {
		time.AfterFunc(w.every, w.check)
	}
}

// check calls onLeap if the wall clock has leapt since the last check.
func (w *leapWatch) check() {
	ahead := w.clock.WallAhead(time.Now())
	before := time.Duration(w.ahead.Swap(int64(ahead)))

	w.planned.Store(false)
	if w.holds.Load() > 0 {
		w.plan()
	}
	if ahead-before >= leastLeap {
		w.onLeap()
	}
}
