package lease

import (
	"sync/atomic"
	"time"

	"github.com/distmutex/distmutex/internal/clock"
)

const (
	minClockJumpCheckInterval = 250 * time.Millisecond // the wall clock is read at most this often
	minClockJump              = 100 * time.Millisecond // smaller steps are ordinary corrections
)

// clockJumpWatcher notices when the wall clock jumps ahead. Such a jump is the only sign that a
// virtual machine was paused by its host: all of the machine's clocks stop during the pause, and
// only the wall clock is corrected afterwards. A jump may also be an ordinary clock correction, so
// it does not end any hold. Instead, a renewal checks whether the lease is still valid.
//
// The watcher's timer runs only while there are holds, so an unused pool needs no Close.
type clockJumpWatcher struct {
	clock    *clock.Clock
	interval time.Duration
	onJump   func()

	liveHolds     atomic.Int64
	timerSet      atomic.Bool
	lastWallAhead atomic.Int64 // Clock.WallAhead at the last check
}

func (w *clockJumpWatcher) holdBegins() {
	w.liveHolds.Add(1)
	w.startTimer()
}

func (w *clockJumpWatcher) holdEnds() { w.liveHolds.Add(-1) }

func (w *clockJumpWatcher) startTimer() {
	if w.timerSet.CompareAndSwap(false, true) {
		time.AfterFunc(w.interval, w.check)
	}
}

func (w *clockJumpWatcher) check() {
	ahead := w.clock.WallAhead(time.Now())
	before := time.Duration(w.lastWallAhead.Swap(int64(ahead)))

	w.timerSet.Store(false)
	if w.liveHolds.Load() > 0 {
		w.startTimer()
	}
	if ahead-before >= minClockJump {
		w.onJump()
	}
}
