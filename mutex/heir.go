package mutex

import "github.com/distmutex/distmutex/mutex/internal/acquire"

// A caller that gives up may leave its place in the store's queue to an heir: the next caller with the same
// mode and TTL. The heir gets its turn at the gate too. Any other goroutine would queue in the store behind
// that place, and keep the gate shut until the place has lapsed.

// reservation keeps a gate for an heir that has not come yet.
type reservation struct{ opts *settings }

// sharesPlace reports whether the store can't tell the requests of a and b apart.
func sharesPlace(a, b *settings) bool { return a.TTL == b.TTL && a.Reader == b.Reader }

// heir returns the first waiter that can use the place of a call with opts, or nil. gateTable.mu is locked.
func (g *gate) heir(opts *settings) *gateWaiter {
	for w := range g.inOrder {
		if w.waits == acquire.ForHolder && sharesPlace(w.opts, opts) {
			return w
		}
	}
	return nil
}

func (t *gateTable) hasHeir(g *gate, opts *settings) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return g.heir(opts) != nil
}

// leaveToHeir is leave for a caller whose place is kept until vacant is closed.
func (t *gateTable) leaveToHeir(g *gate, opts *settings, vacant <-chan struct{}) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if w := g.heir(opts); w != nil {
		g.waiters.MoveToFront(w.element)
		g.admitNext(nil)
		t.unref(g)
		return
	}
	r := &reservation{opts}
	g.reserved = r
	g.shut = false
	g.backendCtx = nil
	go func() {
		<-vacant
		t.endReservation(g, r)
	}()
}

// endReservation admits the first waiter, unless a goroutine has passed since r was made.
func (t *gateTable) endReservation(g *gate, r *reservation) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if g.reserved == r {
		g.reserved = nil
		g.shut = true
		g.admitNext(nil)
	}
	t.unref(g)
}
