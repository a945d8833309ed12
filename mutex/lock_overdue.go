package mutex

import (
	"context"
	"maps"
	"slices"
	"time"
)

// A hold is overdue if it has ended, but was not unlocked. Its goroutine may be stuck, so a caller
// that collects several locks must not keep any of them while it waits for that goroutine. One
// timer of the session checks all such callers, and only after the overdue holds have changed.

// overdueCheckDelay is the time from a change of the overdue holds to the check. Most holders
// unlock within that time, and then no caller has to start again.
const overdueCheckDelay = 250 * time.Millisecond

// overdueWatch calls notify when a check finds that the overdue keys meet a condition.
type overdueWatch struct {
	isMet  func(keys []string) bool
	notify func()
}

func (t *localLockTable) overdueKeys() []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Collect(maps.Keys(t.overdue))
}

// watchOverdue starts the watch w. Its notify may be called several times, even just after stop.
func (t *localLockTable) watchOverdue(w *overdueWatch) (stop func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.overdueWatches[w] = struct{}{}
	if len(t.overdue) > 0 {
		t.scheduleOverdueCheck()
	}
	return func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		delete(t.overdueWatches, w)
		if len(t.overdueWatches) == 0 && t.overdueCheck != nil {
			t.overdueCheck.Stop()
			t.overdueCheck = nil
		}
	}
}

// awaitOverdue waits until the overdue keys meet a condition. It returns false if ctx ends first.
func (t *localLockTable) awaitOverdue(ctx context.Context, isMet func(keys []string) bool) bool {
	waiting, cancel := context.WithCancel(ctx)
	defer cancel()
	stop := t.watchOverdue(&overdueWatch{isMet: isMet, notify: cancel})
	defer stop()
	if isMet(t.overdueKeys()) {
		return true
	}
	<-waiting.Done()
	return ctx.Err() == nil
}

func (t *localLockTable) checkOverdue() {
	t.mu.Lock()
	t.overdueCheck = nil
	watches := slices.Collect(maps.Keys(t.overdueWatches))
	t.mu.Unlock()
	keys := t.overdueKeys()
	for _, w := range watches {
		if w.isMet(keys) {
			w.notify()
		}
	}
}

// The caller of the methods below must hold mu.

func (t *localLockTable) addOverdue(key string) {
	t.overdue[key] = struct{}{}
	t.scheduleOverdueCheck()
}

func (t *localLockTable) removeOverdue(key string) {
	if _, ok := t.overdue[key]; ok {
		delete(t.overdue, key)
		t.scheduleOverdueCheck()
	}
}

func (t *localLockTable) scheduleOverdueCheck() {
	if t.overdueCheck == nil && len(t.overdueWatches) > 0 {
		t.overdueCheck = time.AfterFunc(overdueCheckDelay, t.checkOverdue)
	}
}
