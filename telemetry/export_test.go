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

const MaxCacheEntries = maxCacheEntries

// LargestCache returns the number of entries in the largest cache of t.
func LargestCache(t *Instrumentation) (largest int) {
	for _, c := range []*boundedCache{&t.meters.optionsCache, &t.meters.initializedKeys} {
		n := 0
		for range c.Range {
			n++
		}
		largest = max(largest, n)
	}
	return largest
}
