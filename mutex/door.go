package mutex

import (
	"context"
	"sync"
	"time"

	"github.com/distmutex/distmutex/mutex/internal/acquire"
)

// doorTurn passes a semaphore's door from a caller that has missed its deadline to the session's next one.
type doorTurn struct {
	mu      sync.Mutex
	missed  time.Time   // when a caller last reached its deadline
	door    *Hold       // nil if none was left
	release *time.Timer // of door; whoever stops it owns the door
}

func (t *doorTurn) noteMiss() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.missed = time.Now()
}

// keep releases the door unless a caller takes it within d. ctx has ended, so the release is made in the background.
func (t *doorTurn) keep(ctx context.Context, door *Hold, d time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.door = door
	t.release = time.AfterFunc(d, func() { _ = door.Unlock(ctx) })
}

// take returns the door if one was left, and reports whether a caller has just missed its deadline.
func (t *doorTurn) take() (door *Hold, successor bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.door != nil && t.release.Stop() {
		door = t.door
	}
	t.door = nil
	return door, time.Since(t.missed) < acquire.VacantFor
}
