package sqldb

import (
	"context"
	"crypto/rand"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"
)

// MySQL's driver abandons a statement by closing its connection. The server does not notice that
// while the statement waits for a row or a table, so each retry would occupy another connection on
// the server. The pool therefore kills an abandoned statement. Until the statement has ended, it
// counts against the pool's limit.
//
// The pool finds the statement by a tag in the statement's text. A connection ID would be unsafe:
// after a restart or a failover, the same ID belongs to another connection.

const (
	// killTimeout is the time for a login and one attempt to kill a statement.
	killTimeout = 2 * time.Second

	// The pause between attempts to kill a statement starts at firstKillPause, and doubles up to
	// longestKillPause.
	firstKillPause   = 10 * time.Millisecond
	longestKillPause = time.Second
)

// statementTag is an SQL comment that identifies one running statement among all processes. It is
// empty except on MySQL.
type statementTag string

// apply inserts the tag after the statement's first word. The tag can't come first, since proxies
// route by the first word. It can't come last either, since SHOW PROCESSLIST truncates long
// statements.
func (t statementTag) apply(text string) string {
	if t == "" {
		return text
	}
	return strings.Replace(text, " ", " "+string(t)+" ", 1)
}

// tagPool keeps the tags of statements that have ended. Tags are reused, since proxies and monitors
// remember each distinct statement text.
type tagPool struct {
	mu   sync.Mutex
	free []statementTag
}

func (s *tagPool) take() statementTag {
	s.mu.Lock()
	defer s.mu.Unlock()
	last := len(s.free) - 1
	if last < 0 {
		return statementTag("/* distmutex " + rand.Text() + " */")
	}
	t := s.free[last]
	s.free = s.free[:last]
	return t
}

func (s *tagPool) giveBack(t statementTag) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.free = append(s.free, t)
}

// withTag calls send with a tag. If send's statement got no answer, withTag then ends that
// statement on the server.
func (p *pool) withTag(send func(statementTag) (unanswered bool)) {
	if p.dialect != MySQL {
		send("")
		return
	}
	t := p.tags.take()
	if send(t) {
		p.killAbandoned(t)
	} else {
		p.tags.giveBack(t)
	}
}

// killAbandoned kills the statement with the tag as soon as that is safe, and waits until the
// server no longer lists the statement. If no connection is free for the kill, it keeps trying. It
// gives up if the server refuses or does not answer, so that such a server can't block the pool. If
// the pool is closed, it does not wait.
func (p *pool) killAbandoned(t statementTag) {
	reported := false
	for pause := firstKillPause; ; pause = min(2*pause, longestKillPause) {
		mayRun, err := p.killIfRunning(t)
		// Report only a refusal. An outage needs no report, since callers get its errors
		// themselves.
		isRefusal := err != nil && p.dialect.classify(err) == classRefused
		if isRefusal && !reported {
			p.report("kill", fmt.Errorf("a statement that was given up may go on; allow SHOW PROCESSLIST and KILL QUERY: %w", err))
			reported = true
		}
		if !mayRun || p.running.Closed() {
			return
		}
		time.Sleep(pause)
	}
}

// killIfRunning makes one attempt to kill the statement with the tag. mayRun is true if the server
// has listed the statement, even if the kill then failed, or if no connection was free to ask. A
// user needs no special right to see and kill its own statements.
func (p *pool) killIfRunning(t statementTag) (mayRun bool, err error) {
	generation, drained := p.currentGeneration()
	<-drained
	ctx, cancel := context.WithTimeout(context.Background(), killTimeout)
	defer cancel()
	connected := false
	err = p.lend(ctx, generation, func(conn *sql.Conn) error {
		connected = true
		found, err := findThread(ctx, conn, t)
		if found == nil {
			return err
		}
		mayRun = true
		if !found.isSafeToKill() {
			return nil
		}
		_, err = conn.ExecContext(ctx, fmt.Sprintf("KILL QUERY %d", found.id))
		const noSuchThread = 1094
		if number, _ := mysqlErrorNumber(err); number == noSuchThread {
			return nil
		}
		return err
	})
	if !connected {
		return p.isExhausted(err), err
	}
	return mayRun, err
}

// isExhausted reports whether a request for a connection has failed because all are in use, in the
// program's pool or on the server.
func (p *pool) isExhausted(err error) bool {
	if errors.Is(err, context.DeadlineExceeded) {
		stats := p.db.Stats()
		return stats.MaxOpenConnections > 0 && stats.InUse >= stats.MaxOpenConnections
	}
	// Check the wrapped errors, since pool.lend wraps a failed login with backend.Unavailable.
	if marked, ok := err.(interface{ Unwrap() []error }); ok {
		return slices.ContainsFunc(marked.Unwrap(), p.isExhausted)
	}
	number, _ := mysqlErrorNumber(err)
	return number == tooManyConnections || number == tooManyUserConnections || number == userLimitReached
}
