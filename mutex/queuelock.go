package mutex

import (
	"context"
	"sync"
	"time"
)

// keptQueueLock passes a semaphore's queue lock from a caller that has missed its deadline to the session's next one.
type keptQueueLock struct {
	mu      sync.Mutex
	hold    *Hold       // nil if none was left
	release *time.Timer // unlocks hold; whoever stops it owns the queue lock
}

// keep releases the queue lock unless a caller takes it within d. ctx has ended, so the release is made in the background.
func (k *keptQueueLock) keep(ctx context.Context, hold *Hold, d time.Duration) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.hold = hold
	k.release = time.AfterFunc(d, func() { _ = hold.Unlock(ctx) })
}

// take returns the queue lock if one was left.
func (k *keptQueueLock) take() (hold *Hold) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.hold != nil && k.release.Stop() {
		hold = k.hold
	}
	k.hold = nil
	return hold
}
