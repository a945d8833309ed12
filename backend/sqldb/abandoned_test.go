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

// processRowForNextStatement returns the row of the process list for the pool's next statement.
func (r *storeFixture) processRowForNextStatement(state string) oneRow {
	t := r.pool.tags.take()
	r.pool.tags.giveBack(t)
	return oneRow{int64(7), "app", state, t.apply("UPDATE locks SET version = 1")}
}

func (s *fakeServer) setProcessList(row oneRow) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.processListRow = row
}

// abandonStatement limits the pool to one connection, and lets a statement time out on it.
func (r *storeFixture) abandonStatement() {
	r.pool.db.SetMaxOpenConns(1)
	r.server.setBehavior(connBehavior{delay: noAnswerDelay})
	r.wantErrorIs(r.get(time.Second), context.DeadlineExceeded)
}

func TestAbandonedStatementKeepsItsPoolSlotUntilItEnds(t *testing.T) {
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
			runWithFixture(t, MySQL, func(t *testing.T, r *storeFixture) {
				r.server.onWrite = func(text string) error {
					if isKill(text) {
						return c.killErr
					}
					return nil
				}
				r.server.setProcessList(r.processRowForNextStatement(c.state))
				r.abandonStatement()
				r.wantErrorIs(r.get(time.Minute), context.DeadlineExceeded)
				r.server.setProcessList(nil)
				r.wantErrorIs(r.get(2*longestKillPause), nil)
				killed := slices.ContainsFunc(r.server.writes, isKill)
				if killed != c.killed || len(r.reports) != c.reports {
					t.Errorf("got a kill: %v and the reports %v, want %v and %d", killed, r.reports, c.killed, c.reports)
				}
			})
		})
	}
}

func TestSilentServerDoesNotKeepThePoolBlocked(t *testing.T) {
	runWithFixture(t, MySQL, func(t *testing.T, r *storeFixture) {
		r.server.newConn.delay = noAnswerDelay
		r.abandonStatement()
		r.wantConns(idleConns+1, 1)
		r.server.mu.Lock()
		r.server.newConn.delay = 0
		r.server.mu.Unlock()
		r.wantErrorIs(r.get(killTimeout+time.Millisecond), nil)
	})
}

func TestCloseKillsAnAbandonedStatement(t *testing.T) {
	runWithFixture(t, MySQL, func(t *testing.T, r *storeFixture) {
		r.server.setProcessList(r.processRowForNextStatement("updating"))
		r.abandonStatement()
		r.wantErrorIs(r.Close(t.Context()), nil)
		if !slices.ContainsFunc(r.server.writes, isKill) {
			t.Errorf("got %q, want a kill", r.server.writes)
		}
	})
}

func TestTagIsUsedAgainUnlessItsStatementWasAbandoned(t *testing.T) {
	runWithFixture(t, MySQL, func(t *testing.T, r *storeFixture) {
		r.pool.db.SetMaxOpenConns(1)
		r.wantErrorIs(r.swap(), nil)
		r.wantErrorIs(r.swap(), nil)
		r.abandonStatement()
		r.wantErrorIs(r.swap(), nil)
		if got := r.server.writes; got[0] != got[1] || got[1] == got[2] {
			t.Errorf("got %q, want another text only for the last", got)
		}
	})
}

func TestKillWaitsForAConnectionOfABusyPool(t *testing.T) {
	runWithFixture(t, MySQL, func(t *testing.T, r *storeFixture) {
		r.server.setProcessList(r.processRowForNextStatement("updating"))
		const busyFor = time.Minute
		// Make the program wait for the connection that the statement is using.
		time.AfterFunc(time.Millisecond, func() {
			conn, err := r.pool.db.Conn(t.Context())
			if err != nil {
				t.Error(err)
				return
			}
			defer conn.Close()
			time.Sleep(busyFor)
		})
		r.abandonStatement()
		time.Sleep(busyFor / 2)
		r.wantKillWithin(busyFor)
	})
}

func TestKillWaitsForAConnectionOfAFullServer(t *testing.T) {
	runWithFixture(t, MySQL, func(t *testing.T, r *storeFixture) {
		r.server.setProcessList(r.processRowForNextStatement("updating"))
		r.server.loginErr = mysqlReply{1040}
		r.abandonStatement()
		time.Sleep(time.Minute)
		r.server.mu.Lock()
		r.server.loginErr = nil
		r.server.mu.Unlock()
		r.wantKillWithin(2 * longestKillPause)
	})
}

// wantKillWithin checks that the server gets a kill between now and the end of d.
func (r *storeFixture) wantKillWithin(d time.Duration) {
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
