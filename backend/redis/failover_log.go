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
	server  string
	changes *nodeLog
	aside   atomic.Bool // written under mu
	used    atomic.Bool // the servers are known not to be new

	mu    sync.Mutex
	met   map[string]string // the last quarantined tenure of each record of tenures
	last  string            // the tenure whose quarantine ends last
	until time.Time         // when that quarantine ends
}

func newQuarantineLog(server string, log *slog.Logger, onNode func(backend.NodeState)) *quarantineLog {
	l := &quarantineLog{server: server, met: make(map[string]string)}
	l.changes = newNodeLog(log, onNode, l.used.Load)
	return l
}

// meet notes that the primary of a record is quarantined in the tenure id. It reports whether that is the
// first quarantine that this client finds there. A further one shows that the primary was in use.
func (l *quarantineLog) meet(record, id string) (first bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	before, met := l.met[record]
	if met && before != id {
		l.used.Store(true)
	}
	l.met[record] = id
	return !met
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
	if !l.used.Load() { // read first, since a write costs more
		l.used.Store(true)
	}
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
