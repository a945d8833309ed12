package redis

import (
	"sync"
	"time"
	"weak"

	"github.com/distmutex/distmutex/backend"
)

// keptFor is the time for which an entry is remembered after its Release failed.
const keptFor = time.Hour

// entries tracks the queue entries of waiters that have given up, until a Release removes them.
type entries struct {
	mu     sync.Mutex
	m      map[ownerID]entry
	failed map[string]backend.Lease // the leases whose Release failed, by their waiter's ID
}

// entry is a waiter's entry in the queue of a lock.
type entry struct {
	id   string // the waiter's ID
	text string
}

func (e *entries) add(l backend.Lease, id, text string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.m == nil {
		e.m = make(map[ownerID]entry)
		e.failed = make(map[string]backend.Lease)
	}
	e.m[idOf(l)] = entry{id, text}
}

// of returns the text of a lease's entry, or "" if it has none.
func (e *entries) of(l backend.Lease) string {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.m[idOf(l)].text
}

func (e *entries) remove(l backend.Lease) {
	e.mu.Lock()
	defer e.mu.Unlock()
	delete(e.failed, e.m[idOf(l)].id)
	delete(e.m, idOf(l))
}

// keep notes that a lease's entry may still be in the queue after its Release.
func (e *entries) keep(l backend.Lease) {
	e.mu.Lock()
	defer e.mu.Unlock()
	one, ok := e.m[idOf(l)]
	if _, known := e.failed[one.id]; !ok || known {
		return
	}
	l.Token = 0
	e.failed[one.id] = l
	id := one.id
	all := weak.Make(e) // a weak pointer, so that the timer does not keep a closed Backend in memory
	time.AfterFunc(keptFor, func() {
		if e := all.Value(); e != nil {
			l, _ := e.kept(id)
			e.remove(l)
		}
	})
}

// kept returns the lease of an entry that may still be in the queue.
func (e *entries) kept(id string) (backend.Lease, bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	l, ok := e.failed[id]
	return l, ok
}
