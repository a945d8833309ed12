package redis

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// nodeLog logs when a server of a quorum is set aside and when it is in use again. A server
// that changes often, as under load, gets one warning a minute, and is in use again only after a
// minute without a change: an operator who reads that restarts the next server.
type nodeLog struct {
	log  *slog.Logger
	next func(backend.NodeState) // gets each change; nil: nobody does

	mu     sync.Mutex
	nodes  map[string]*nodeLines
	closed bool
}

// nodeLines counts the lines and changes of one server.
type nodeLines struct {
	minute  *time.Timer // ends the minute after the last line
	lines   int         // since the last minute without one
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
		l.write(n, true)
	}
}

// write logs the last state of a server. Unless that is settled, a server that is in use gets a
// warning too. The caller holds l.mu.
func (l *nodeLog) write(n *nodeLines, settled bool) {
	text := "distmutex: a lock server is in use again"
	level := slog.LevelInfo
	args := []any{"server", n.last.Name}
	if n.last.Aside {
		text = "distmutex: a lock server is set aside"
		level = slog.LevelWarn
		if n.last.Err == nil {
			text += ": it does not answer"
		} else {
			args = append(args, "error", n.last.Err)
		}
		if mayBeNew(n.last.Err) {
			args = append(args, "advice", quarantineAdvice)
		}
	} else if !settled {
		text = "distmutex: a lock server is set aside now and then"
		level = slog.LevelWarn
	}
	if n.changes > 1 {
		args = append(args, "changes", n.changes)
	}
	l.log.Log(context.Background(), level, text, args...)
	n.lines++
	n.changes = 0
	n.inUse = settled && !n.last.Aside
	switch {
	case l.closed:
	case n.minute == nil:
		n.minute = time.AfterFunc(time.Minute, func() { l.endMinute(n) })
	default:
		n.minute.Reset(time.Minute)
	}
}

// endMinute logs what has changed since the last line, or that the changes have ended.
func (l *nodeLog) endMinute(n *nodeLines) {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case l.closed:
	case n.changes > 0:
		l.write(n, false)
	case !n.last.Aside && !n.inUse:
		l.write(n, true)
	default:
		n.lines = 0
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
