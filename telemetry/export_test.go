package telemetry

import "github.com/distmutex/distmutex/backend"

// Tracked counts the locks and holds that a layer from Middleware remembers.
func Tracked(b backend.Backend) (n int) {
	o, ok := b.(*observing)
	if !ok {
		o = b.(*waiting).observing
	}
	l := o.Observer.(*layer)
	for range l.t.holders.Range {
		n++
	}
	l.contention.mu.Lock()
	defer l.contention.mu.Unlock()
	return n + len(l.contention.locks)
}
