package redis

import (
	"sync"
	"time"
	"weak"

	"github.com/distmutex/distmutex/backend"
)

// failedReleaseLife is the time for which an entry is remembered after its Release failed.
const failedReleaseLife = time.Hour

// abandonedEntries tracks the queue entries of waiters that have given up, until a Release removes
// them.
type abandonedEntries struct {
	mu             sync.Mutex
	byOwner        map[ownerID]queueEntry
	failedReleases map[string]backend.Lease // the leases whose Release failed, by waiter ID
}

type queueEntry struct {
	waiterID string
	text     string
}

func (e *abandonedEntries) add(l backend.Lease, id, text string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.byOwner == nil {
		e.byOwner = make(map[ownerID]queueEntry)
		e.failedReleases = make(map[string]backend.Lease)
	}
	e.byOwner[ownerIDOf(l)] = queueEntry{id, text}
}

// textOf returns the text of a lease's entry, or "" if it has none.
func (e *abandonedEntries) textOf(l backend.Lease) string {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.byOwner[ownerIDOf(l)].text
}

func (e *abandonedEntries) remove(l backend.Lease) {
	e.mu.Lock()
	defer e.mu.Unlock()
	delete(e.failedReleases, e.byOwner[ownerIDOf(l)].waiterID)
	delete(e.byOwner, ownerIDOf(l))
}

// noteFailedRelease notes that a lease's entry may still be in the queue after its Release.
func (e *abandonedEntries) noteFailedRelease(l backend.Lease) {
	e.mu.Lock()
	defer e.mu.Unlock()
	one, ok := e.byOwner[ownerIDOf(l)]
	if _, known := e.failedReleases[one.waiterID]; !ok || known {
		return
	}
	l.Token = 0
	e.failedReleases[one.waiterID] = l
	id := one.waiterID
	// Use a weak pointer, so that the timer does not keep a closed Backend in memory.
	all := weak.Make(e)
	time.AfterFunc(failedReleaseLife, func() {
		if e := all.Value(); e != nil {
			l, _ := e.failedRelease(id)
			e.remove(l)
		}
	})
}

// failedRelease returns the lease of the waiter with this id, if that waiter's Release has failed.
// Its entry may then still be in the queue.
func (e *abandonedEntries) failedRelease(id string) (backend.Lease, bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	l, ok := e.failedReleases[id]
	return l, ok
}
