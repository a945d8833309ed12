package redis

import (
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/quorum"
)

// quarantineLog reports the quarantines of Options.Quarantine in the same way as a quorum reports a quarantined
// node. A cluster is one node, which is set aside until the last quarantine of its primaries is over.
type quarantineLog struct {
	server   string
	changes  *nodeLog
	setAside atomic.Bool // written under mu
	wasUsed  atomic.Bool // the servers are known not to be new

	mu             sync.Mutex
	tenureByRecord map[string]string // the last quarantined tenure of each record of tenures
	latestTenure   string            // the tenure whose quarantine ends last
	latestEnd      time.Time         // when that quarantine ends
}

func newQuarantineLog(server string, log *slog.Logger, onNode func(backend.NodeState)) *quarantineLog {
	l := &quarantineLog{server: server, tenureByRecord: make(map[string]string)}
	l.changes = newNodeLog(log, onNode, l.wasUsed.Load)
	return l
}

// noteTenure notes that the primary of a record is quarantined in the tenure id. It reports whether that is the
// first quarantine that this client finds there. A further one shows that the primary was in use.
func (l *quarantineLog) noteTenure(record, id string) (first bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	before, met := l.tenureByRecord[record]
	if met && before != id {
		l.wasUsed.Store(true)
	}
	l.tenureByRecord[record] = id
	return !met
}

// noteQuarantined notes that a tenure is quarantined.
func (l *quarantineLog) noteQuarantined(id string, why *quorum.UncountedError) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if until := time.Now().Add(why.Left); until.After(l.latestEnd) {
		l.latestTenure = id
		l.latestEnd = until
	}
	if !l.setAside.Swap(true) {
		l.changes.note(backend.NodeState{Name: l.server, Aside: true, Err: why})
	}
}

// noteInUse notes that a script has run in a tenure.
func (l *quarantineLog) noteInUse(id string) {
	if !l.wasUsed.Load() { // read first, since a write costs more
		l.wasUsed.Store(true)
	}
	if !l.setAside.Load() {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	over := id == l.latestTenure || time.Now().After(l.latestEnd)
	if over && l.setAside.Swap(false) {
		l.changes.note(backend.NodeState{Name: l.server})
	}
}
