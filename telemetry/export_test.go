package telemetry

import "github.com/distmutex/distmutex/backend"

// Tracked counts the locks and holds that a layer from Middleware remembers.
func Tracked(b backend.Backend) (n int) {
	o, ok := b.(*observerLayer)
	if !ok {
		o = b.(*waitingObserverLayer).observerLayer
	}
	l := o.Observer.(*layer)
	for range l.tel.holders.Range {
		n++
	}
	l.contention.mu.Lock()
	defer l.contention.mu.Unlock()
	return n + len(l.contention.locks)
}
