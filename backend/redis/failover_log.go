package redis

import (
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/quorum"
)

// quarantineLog logs when a quarantine of Options.Quarantine begins and ends, with the same
// messages as a quorum uses for its nodes. A cluster is reported as one node, which is unavailable
// until none of its primaries is quarantined.
type quarantineLog struct {
	server   string
	changes  *nodeLog
	setAside atomic.Bool // written under mu
	wasUsed  atomic.Bool // the servers are known not to be new

	mu sync.Mutex

	// tenureByRecord holds the last quarantined tenure (period as primary) of each shard, indexed
	// by the key of the shard's tenure record.
	tenureByRecord map[string]string

	latestTenure string    // the tenure whose quarantine ends last
	latestEnd    time.Time // when the quarantine of latestTenure ends
}

func newQuarantineLog(server string, log *slog.Logger, onNode func(backend.NodeState)) *quarantineLog {
	l := &quarantineLog{server: server, tenureByRecord: make(map[string]string)}
	l.changes = newNodeLog(log, onNode, l.wasUsed.Load)
	return l
}

// noteTenure remembers that a primary is quarantined during the tenure id. record is the key of
// that primary's tenure record. noteTenure reports whether this is the first quarantine seen for
// the record. If an earlier quarantine had a different tenure, the servers can't be new, so it sets
// wasUsed.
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

// noteQuarantined records when the quarantine of the tenure id ends, and reports the server as set
// aside unless it has done so already.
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

// noteInUse records that a script has succeeded in the tenure id, so that tenure's quarantine is
// over. If no other quarantine remains, it reports the server as in use again.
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
