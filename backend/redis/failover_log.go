package redis

import (
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/quorum"
)

// quarantineLog logs the quarantines of Options.Quarantine in the same way as a quorum logs a
// quarantined node. A cluster counts as one node, which is set aside until none of its primaries is
// quarantined.
type quarantineLog struct {
	server   string
	changes  *nodeLog
	setAside atomic.Bool // written under mu
	wasUsed  atomic.Bool // the servers are known not to be new

	mu sync.Mutex

	// tenureByRecord maps the key of each tenure record to the tenure last found quarantined there.
	tenureByRecord map[string]string

	latestTenure string    // the tenure whose quarantine ends last
	latestEnd    time.Time // when that quarantine ends
}

func newQuarantineLog(server string, log *slog.Logger, onNode func(backend.NodeState)) *quarantineLog {
	l := &quarantineLog{server: server, tenureByRecord: make(map[string]string)}
	l.changes = newNodeLog(log, onNode, l.wasUsed.Load)
	return l
}

// noteTenure notes that the primary that owns record is quarantined in the tenure id. It reports
// whether this is the first quarantine that this client has seen for that record. A quarantine in a
// second tenure shows that the primary was in use.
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

// noteInUse notes that a script has run in the tenure id, whose quarantine is therefore over.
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
