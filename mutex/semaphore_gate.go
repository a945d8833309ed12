package mutex

import (
	"container/list"
	"context"
	"sync"
)

// slotGate limits how many callers of one session look for free slots while they wait for a
// semaphore's queue lock. It counts the slots that the session holds or looks for, and lets another
// waiter look only while that count is below n. So the other waiters cost nothing. The gate only
// saves work: a caller that never passes it is still served through the queue lock.
type slotGate struct {
	n int

	mu      sync.Mutex
	counted int       // can exceed n, since the last waiter passes whatever its weight
	waiters list.List // the queue of *gateWaiter values; empty while counted is below n
}

type gateWaiter struct {
	weight int
	passed chan struct{} // closed when the gate has counted weight
}

// enter waits until the caller may look for slots, and then counts its weight. passed is false if
// ctx ends before that. A caller that holds slots already goes first. Otherwise such callers could
// come to hold all slots while they wait.
func (g *slotGate) enter(ctx context.Context, weight int, holdsSlots bool) (passed, waited bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.counted < g.n {
		g.counted += weight
		return true, false
	}
	w := &gateWaiter{weight: weight, passed: make(chan struct{})}
	element := g.waiters.PushBack(w)
	if holdsSlots {
		g.waiters.MoveToFront(element)
	}

	g.mu.Unlock()
	select {
	case <-w.passed:
	case <-ctx.Done():
	}
	g.mu.Lock()

	select {
	case <-w.passed:
		return true, true
	default:
		g.waiters.Remove(element)
		return false, true
	}
}

// add changes the count by slots, which may be negative, and lets waiters pass while there is room.
func (g *slotGate) add(slots int) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.counted += slots
	for g.counted < g.n && g.waiters.Len() > 0 {
		w := g.waiters.Remove(g.waiters.Front()).(*gateWaiter)
		g.counted += w.weight
		close(w.passed)
	}
}
