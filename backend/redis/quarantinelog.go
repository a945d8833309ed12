package redis

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/quorum"
)

// quarantineLog reports the quarantines of Options.Quarantine in the same way as a quorum reports a quarantined
// node. A cluster is one node, which is set aside until the last quarantine of its primaries is over.
type quarantineLog struct {
	server  string
	changes *nodeLog
	aside   atomic.Bool // written under mu

	mu    sync.Mutex
	last  string    // the tenure whose quarantine ends last
	until time.Time // when that quarantine ends
}

// noteAside notes that a tenure is quarantined.
func (l *quarantineLog) noteAside(id string, why *quorum.UncountedError) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if until := time.Now().Add(why.Left); until.After(l.until) {
		l.last = id
		l.until = until
	}
	if !l.aside.Swap(true) {
		l.changes.note(backend.NodeState{Name: l.server, Aside: true, Err: why})
	}
}

// noteInUse notes that a script has run in a tenure.
func (l *quarantineLog) noteInUse(id string) {
	if !l.aside.Load() {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	over := id == l.last || time.Now().After(l.until)
	if over && l.aside.Swap(false) {
		l.changes.note(backend.NodeState{Name: l.server})
	}
}
