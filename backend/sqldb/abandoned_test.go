package sqldb

import (
	"context"
	"slices"
	"testing"
	"time"
)

// mysqlReply is an error of the server, as go-sql-driver/mysql returns it.
type mysqlReply struct{ Number uint16 }

func (mysqlReply) Error() string { return "the server says no" }

func isKill(text string) bool { return text == "KILL QUERY 7" }

type processList struct{ oneRow }

func (*processList) Columns() []string { return []string{"Id", "User", "State", "Info"} }

// nextStatement returns the row of the process list for the pool's next statement.
func (r *rig) nextStatement(state string) oneRow {
	t := r.pool.tags.take()
	r.pool.tags.giveBack(t)
	return oneRow{int64(7), "app", state, t.apply("UPDATE locks SET version = 1")}
}

func (s *server) list(row oneRow) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.listed = row
}

// abandon gives up a statement on the pool's only connection.
func (r *rig) abandon() {
	r.pool.db.SetMaxOpenConns(1)
	r.server.change(behavior{delay: silent})
	r.is(r.get(time.Second), context.DeadlineExceeded)
}

func TestAbandonedStatementCountsUntilItEnds(t *testing.T) {
	for name, c := range map[string]struct {
		state   string
		killErr error
		killed  bool
		reports int
	}{
		"slow to die":         {state: "updating", killed: true},
		"gone at the kill":    {state: "updating", killErr: mysqlReply{1094}, killed: true},
		"kill refused":        {state: "updating", killErr: mysqlReply{1095}, killed: true, reports: 1},
		"waits for a replica": {state: "Waiting for semi-sync ACK from slave"},
		"queued for a commit": {state: "Commit"},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, MySQL, func(t *testing.T, r *rig) {
				r.server.onWrite = func(text string) error {
					if isKill(text) {
						return c.killErr
					}
					return nil
				}
				r.server.list(r.nextStatement(c.state))
				r.abandon()
				r.is(r.get(time.Minute), context.DeadlineExceeded)
				r.server.list(nil)
				r.is(r.get(2*longestKillPause), nil)
				killed := slices.ContainsFunc(r.server.writes, isKill)
				if killed != c.killed || len(r.reports) != c.reports {
					t.Errorf("got a kill: %v and the reports %v, want %v and %d", killed, r.reports, c.killed, c.reports)
				}
			})
		})
	}
}

func TestSilentServerDoesNotKeepThePoolBlocked(t *testing.T) {
	inBubble(t, MySQL, func(t *testing.T, r *rig) {
		r.server.newConn.delay = silent
		r.abandon()
		r.has(idle+1, 1)
		r.server.mu.Lock()
		r.server.newConn.delay = 0
		r.server.mu.Unlock()
		r.is(r.get(killLimit+time.Millisecond), nil)
	})
}

func TestCloseKillsAnAbandonedStatement(t *testing.T) {
	inBubble(t, MySQL, func(t *testing.T, r *rig) {
		r.server.list(r.nextStatement("updating"))
		r.abandon()
		r.is(r.Close(t.Context()), nil)
		if !slices.ContainsFunc(r.server.writes, isKill) {
			t.Errorf("got %q, want a kill", r.server.writes)
		}
	})
}

func TestTagIsUsedAgainUnlessItsStatementWasAbandoned(t *testing.T) {
	inBubble(t, MySQL, func(t *testing.T, r *rig) {
		r.pool.db.SetMaxOpenConns(1)
		r.is(r.swap(), nil)
		r.is(r.swap(), nil)
		r.abandon()
		r.is(r.swap(), nil)
		if got := r.server.writes; got[0] != got[1] || got[1] == got[2] {
			t.Errorf("got %q, want another text only for the last", got)
		}
	})
}

func TestKillWaitsForAConnectionOfABusyPool(t *testing.T) {
	inBubble(t, MySQL, func(t *testing.T, r *rig) {
		r.server.list(r.nextStatement("updating"))
		const busyFor = time.Minute
		time.AfterFunc(time.Millisecond, func() { // the program queues behind the statement
			conn, err := r.pool.db.Conn(t.Context())
			if err != nil {
				t.Error(err)
				return
			}
			defer conn.Close()
			time.Sleep(busyFor)
		})
		r.abandon()
		time.Sleep(busyFor / 2)
		r.killsWithin(busyFor)
	})
}

func TestKillWaitsForAConnectionOfAFullServer(t *testing.T) {
	inBubble(t, MySQL, func(t *testing.T, r *rig) {
		r.server.list(r.nextStatement("updating"))
		r.server.loginErr = mysqlReply{1040}
		r.abandon()
		time.Sleep(time.Minute)
		r.server.mu.Lock()
		r.server.loginErr = nil
		r.server.mu.Unlock()
		r.killsWithin(2 * longestKillPause)
	})
}

// killsWithin checks that the server gets a kill between now and the end of d.
func (r *rig) killsWithin(d time.Duration) {
	r.t.Helper()
	r.server.mu.Lock()
	r.server.writes = nil
	r.server.mu.Unlock()
	time.Sleep(d)
	r.server.mu.Lock()
	defer r.server.mu.Unlock()
	if !slices.ContainsFunc(r.server.writes, isKill) {
		r.t.Errorf("got %q, want a kill", r.server.writes)
	}
}
