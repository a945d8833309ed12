package redis

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// nodeLog logs when a server of a quorum is set aside and when it is in use again. A server
// that changes often, as under load, gets two lines a minute. Only the good news is ever
// delayed, since an operator who reads it restarts the next server.
type nodeLog struct {
	log  *slog.Logger
	next func(backend.NodeState) // gets each change; nil: nobody does

	mu     sync.Mutex
	nodes  map[string]*nodeLines
	closed bool
}

// nodeLines counts the lines and changes of one server.
type nodeLines struct {
	minute  *time.Timer // ends the minute after the first line; nil: it has ended
	lines   int         // in that minute
	changes int         // since the last line
	last    backend.NodeState
	inUse   bool // the last line says so
}

// linesAtOnce allows the lines of a restart: set aside, quarantined, and in use again.
const linesAtOnce = 3

func newNodeLog(log *slog.Logger, next func(backend.NodeState)) *nodeLog {
	return &nodeLog{log: log, next: next, nodes: make(map[string]*nodeLines)}
}

// note is for quorum.Options.OnNode.
func (l *nodeLog) note(s backend.NodeState) {
	if s.Aside || s.Err == nil { // else its quarantine is reported next
		l.record(s)
	}
	if l.next != nil {
		l.next(s)
	}
}

func (l *nodeLog) record(s backend.NodeState) {
	l.mu.Lock()
	defer l.mu.Unlock()
	n := l.nodes[s.Name]
	if n == nil {
		n = new(nodeLines)
		l.nodes[s.Name] = n
	}
	n.last = s
	n.changes++
	if n.lines < linesAtOnce || s.Aside && n.inUse {
		l.write(n)
	}
}

// write is called with l.mu held.
func (l *nodeLog) write(n *nodeLines) {
	text, level, args := "distmutex: a lock server is in use again", slog.LevelInfo, []any{"server", n.last.Name}
	if n.last.Aside {
		text, level = "distmutex: a lock server is set aside", slog.LevelWarn
		if n.last.Err == nil {
			text += ": it does not answer"
		} else {
			args = append(args, "error", n.last.Err)
		}
	}
	if n.changes > 1 {
		args = append(args, "changes", n.changes)
	}
	l.log.Log(context.Background(), level, text, args...)
	n.lines++
	n.changes, n.inUse = 0, !n.last.Aside
	if n.minute == nil && !l.closed {
		n.minute = time.AfterFunc(time.Minute, func() { l.endMinute(n) })
	}
}

// endMinute logs what has changed since the last line.
func (l *nodeLog) endMinute(n *nodeLines) {
	l.mu.Lock()
	defer l.mu.Unlock()
	n.minute, n.lines = nil, 0
	if n.changes > 0 && !l.closed {
		n.lines = linesAtOnce - 1 // it keeps changing, so further changes wait for the next minute
		l.write(n)
	}
}

func (l *nodeLog) close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.closed = true
	for _, n := range l.nodes {
		if n.minute != nil {
			n.minute.Stop()
		}
	}
}
