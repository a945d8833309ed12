package sqldb

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"encoding/hex"
	"errors"
	"io"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/cas"
)

// fakeServer is a database driver for tests in a synctest bubble. It stores no rows, and reports
// that each write has changed one row.
type fakeServer struct {
	mu             sync.Mutex
	conns          []*fakeConn
	writes         []string
	loginErr       error
	catalog        oneRow             // the answer to a search for the table
	newConn        connBehavior       // the behavior of new connections
	onWrite        func(string) error // called with mu held
	noMatch        bool               // writes change no row
	processListRow oneRow
}

type connBehavior struct {
	delay            time.Duration // how long each answer takes
	readOnly, broken bool
	noAutocommit     bool
}

const noAnswerDelay = 24 * time.Hour

type fakeConn struct {
	*fakeServer
	connBehavior
	closed bool
}

func (s *fakeServer) Driver() driver.Driver { return nil }

func (s *fakeServer) Connect(context.Context) (driver.Conn, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.loginErr != nil {
		return nil, s.loginErr
	}
	c := &fakeConn{fakeServer: s, connBehavior: s.newConn}
	s.conns = append(s.conns, c)
	return c, nil
}

// setBehavior gives the existing connections a behavior.
func (s *fakeServer) setBehavior(b connBehavior) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range s.conns {
		c.connBehavior = b
	}
}

// countConns returns how many connections were ever made, and how many are still open.
func (s *fakeServer) countConns() (made, open int) {
	synctest.Wait()
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range s.conns {
		if !c.closed {
			open++
		}
	}
	return len(s.conns), open
}

func (*fakeConn) Prepare(string) (driver.Stmt, error) { return nil, errors.ErrUnsupported }
func (*fakeConn) Begin() (driver.Tx, error)           { return nil, errors.ErrUnsupported }

func (c *fakeConn) Close() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.closed = true
	return nil
}

func (c *fakeConn) answer(ctx context.Context) (connBehavior, error) {
	c.mu.Lock()
	b := c.connBehavior
	c.mu.Unlock()
	if !b.broken {
		select {
		case <-time.After(b.delay):
			return b, nil
		case <-ctx.Done():
		}
	}
	return b, driver.ErrBadConn
}

func (c *fakeConn) ExecContext(ctx context.Context, text string, _ []driver.NamedValue) (driver.Result, error) {
	_, err := c.answer(ctx)
	c.mu.Lock()
	defer c.mu.Unlock()
	if err == nil {
		if c.writes = append(c.writes, text); c.onWrite != nil {
			err = c.onWrite(text)
		}
	}
	if c.noMatch {
		return driver.RowsAffected(0), err
	}
	return driver.RowsAffected(1), err
}

func (c *fakeConn) QueryContext(ctx context.Context, text string, _ []driver.NamedValue) (driver.Rows, error) {
	b, err := c.answer(ctx)
	readOnly, version := "0", "primary"
	if b.readOnly {
		readOnly, version = "1", "replica"
	}
	switch {
	case strings.HasPrefix(text, "SELECT @@"):
		return &oneRow{readOnly, !b.noAutocommit}, err
	case text == "SHOW PROCESSLIST":
		c.mu.Lock()
		defer c.mu.Unlock()
		return &processList{c.processListRow}, err
	case strings.Contains(text, "pg_settings"):
		return new(c.catalog), err
	case strings.Contains(text, "pg_db_role_setting"):
		return &oneRow{}, err
	case strings.HasPrefix(text, "SELECT file"):
		return &oneRow{"locks.db"}, err
	}
	return &oneRow{int64(1), true, false, readOnly, version, nil}, err
}

type oneRow []driver.Value

func (r *oneRow) Columns() []string { return make([]string, len(*r)) }
func (r *oneRow) Close() error      { return nil }

func (r *oneRow) Next(dest []driver.Value) error {
	if copy(dest, *r) == 0 {
		return io.EOF
	}
	*r = nil
	return nil
}

// storeFixture is a store on a fakeServer, with a pool of idle connections.
type storeFixture struct {
	*store
	server  *fakeServer
	t       *testing.T
	reports []error
}

const idleConns = 8

func runWithFixture(t *testing.T, d Dialect, test func(*testing.T, *storeFixture)) {
	synctest.Test(t, func(t *testing.T) {
		r := &storeFixture{server: new(fakeServer), t: t}
		db := sql.OpenDB(r.server)
		defer db.Close()
		db.SetMaxIdleConns(100)
		var conns [idleConns]*sql.Conn
		for i := range conns {
			conns[i], _ = db.Conn(t.Context())
		}
		for _, c := range conns {
			c.Close()
		}
		var err error
		r.store, err = newStore(db, d, Options{Table: "app.locks", Report: func(err error) { r.reports = append(r.reports, err) }})
		r.wantErrorIs(err, nil)
		defer r.Close(t.Context())
		test(t, r)
	})
}

func (r *storeFixture) wantErrorIs(got, want error) {
	r.t.Helper()
	if !errors.Is(got, want) {
		r.t.Fatalf("got %v, want %v", got, want)
	}
}

func (r *storeFixture) wantConns(made, open int) {
	r.t.Helper()
	if m, o := r.server.countConns(); m != made || o != open {
		r.t.Fatalf("%d connections were made and %d are open, want %d and %d", m, o, made, open)
	}
}

func (r *storeFixture) get(limit time.Duration) error {
	ctx, cancel := context.WithTimeout(r.t.Context(), limit)
	defer cancel()
	_, err := r.Get(ctx, "k")
	return err
}

func (r *storeFixture) swap() error {
	_, err := r.Swap(r.t.Context(), "k", "v", []byte("{}"))
	return err
}

func TestTimeoutEndsAllSilentConnections(t *testing.T) {
	runWithFixture(t, PostgreSQL, func(t *testing.T, r *storeFixture) {
		r.server.setBehavior(connBehavior{delay: noAnswerDelay})
		r.wantErrorIs(r.get(silenceLimit), context.DeadlineExceeded)
		r.wantErrorIs(r.get(time.Millisecond), nil)
		time.Sleep(time.Minute)
		r.wantConns(idleConns+1, 1)
	})
}

func TestTimedOutStatementsFreeTheirPoolSlotsAtOnce(t *testing.T) {
	runWithFixture(t, PostgreSQL, func(t *testing.T, r *storeFixture) {
		r.pool.db.SetMaxOpenConns(idleConns)
		r.server.setBehavior(connBehavior{delay: noAnswerDelay})
		var wg sync.WaitGroup
		for range idleConns {
			wg.Go(func() { _ = r.get(silenceLimit) })
		}
		wg.Wait()
		r.wantConns(idleConns, 0)
		r.wantErrorIs(r.get(time.Millisecond), nil)
	})
}

func TestConnectionStaysOpenIfTheCallerGivesUpEarly(t *testing.T) {
	runWithFixture(t, PostgreSQL, func(t *testing.T, r *storeFixture) {
		r.server.setBehavior(connBehavior{delay: 900 * time.Millisecond})
		r.wantErrorIs(r.get(silenceLimit-1), context.DeadlineExceeded)
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(2*silenceLimit, cancel)
		_, err := r.Get(ctx, "k")
		r.wantErrorIs(err, context.Canceled)
		time.Sleep(time.Minute)
		r.wantConns(idleConns, idleConns)

		r.server.setBehavior(connBehavior{delay: noAnswerDelay})
		r.wantErrorIs(r.get(time.Millisecond), context.DeadlineExceeded)
		time.Sleep(abandonedStatementTimeout)
		r.wantConns(idleConns, 0)
	})
}

func TestSQLiteKeepsItsConnections(t *testing.T) {
	runWithFixture(t, SQLite, func(t *testing.T, r *storeFixture) {
		r.wantErrorIs(r.get(time.Second), nil)
		r.server.setBehavior(connBehavior{delay: 1500 * time.Millisecond})
		r.wantErrorIs(r.get(time.Second), context.DeadlineExceeded)
		time.Sleep(time.Minute)
		r.wantConns(idleConns, idleConns)
	})
}

func TestStatementIsRetriedAfterABrokenConnection(t *testing.T) {
	runWithFixture(t, PostgreSQL, func(t *testing.T, r *storeFixture) {
		r.server.setBehavior(connBehavior{broken: true})
		r.wantErrorIs(r.swap(), nil)
		r.wantConns(idleConns+1, 1)
		r.server.newConn.broken = true
		r.server.setBehavior(connBehavior{broken: true})
		r.wantErrorIs(r.swap(), backend.ErrUnavailable)
		r.wantConns(idleConns+2, 0)
	})
}

func TestBusyConnectionOfAFormerPrimaryIsNotUsedAgain(t *testing.T) {
	runWithFixture(t, MySQL, func(t *testing.T, r *storeFixture) {
		r.server.setBehavior(connBehavior{delay: time.Minute})
		var wg sync.WaitGroup
		wg.Go(func() { _ = r.get(time.Hour) })
		synctest.Wait()
		r.server.setBehavior(connBehavior{readOnly: true})
		r.wantErrorIs(r.swap(), backend.ErrUnavailable)
		wg.Wait()
		r.wantConns(idleConns, 0)
		r.wantErrorIs(r.swap(), nil)
	})
}

func TestReadReconnectsIfTheServerHasBecomeReadOnly(t *testing.T) {
	runWithFixture(t, MySQL, func(t *testing.T, r *storeFixture) {
		r.server.setBehavior(connBehavior{readOnly: true})
		if e, err := r.Get(t.Context(), "k"); err != nil || e.Version != "primary" {
			t.Errorf("got %+v, %v; want the row of the new primary", e, err)
		}
	})
}

func TestReadOnlyServerIsReadButNotWritten(t *testing.T) {
	runWithFixture(t, MySQL, func(t *testing.T, r *storeFixture) {
		r.wantErrorIs(r.get(time.Second), nil)
		r.server.newConn.readOnly = true
		r.server.setBehavior(r.server.newConn)
		const seconds = 3
		for range 100 * seconds {
			r.wantErrorIs(r.get(time.Second), nil)
			r.wantErrorIs(r.swap(), errReadOnly)
			time.Sleep(10 * time.Millisecond)
		}
		r.wantConns(idleConns+seconds, 1)
		if len(r.server.writes) > 0 {
			t.Errorf("it got %q", r.server.writes[0])
		}
	})
}

func TestWriteFailsAfterASwitchover(t *testing.T) {
	// since is the time between the last read and the write.
	for since, writes := range map[time.Duration]int{0: 1, writableCheckMaxAge + 1: 0} {
		runWithFixture(t, MySQL, func(t *testing.T, r *storeFixture) {
			r.wantErrorIs(r.get(time.Second), nil)
			time.Sleep(since)
			r.server.setBehavior(connBehavior{readOnly: true})
			if r.wantErrorIs(r.swap(), backend.ErrUnavailable); len(r.server.writes) != writes {
				t.Errorf("%v after a read, the former primary got %d writes, want %d", since, len(r.server.writes), writes)
			}
		})
	}
}

func TestWriteItselfChecksReadOnlyAndAutocommit(t *testing.T) {
	for b, want := range map[connBehavior]error{{readOnly: true}: errReadOnly, {noAutocommit: true}: errNoAutocommit} {
		runWithFixture(t, MySQL, func(t *testing.T, r *storeFixture) {
			r.wantErrorIs(r.get(time.Second), nil)
			r.server.setBehavior(b)
			_, err := r.Swap(t.Context(), "k", "v", []byte("{}"))
			r.wantErrorIs(err, want)
			if _, open := r.server.countConns(); open == idleConns {
				t.Errorf("%+v: the connection is still open", b)
			}
		})
	}
}

func TestWritableServerDoesNotHideAFailedWrite(t *testing.T) {
	runWithFixture(t, MySQL, func(t *testing.T, r *storeFixture) {
		r.server.onWrite = func(string) error { return io.EOF }
		r.wantErrorIs(r.swap(), io.EOF)
	})
}

func TestServerIsWritableOnlyIfReadOnlyIsOff(t *testing.T) {
	for value, want := range map[string]bool{"0": true, "OFF": true, "1": false, "ON": false, "NO_LOCK": false} {
		if new(primaryCheck).observeWritability(value) != want {
			t.Errorf("read_only=%s: want writable to be %v", value, want)
		}
	}
}

type postgresReply string

func (r postgresReply) Error() string    { return string(r) }
func (r postgresReply) SQLState() string { return string(r) }

func TestRejectedLoginIsAnOutageAfterASuccessfulLogin(t *testing.T) {
	for _, cause := range []error{postgresReply("28P01"), errors.New("the source of tokens answered 503")} {
		runWithFixture(t, PostgreSQL, func(t *testing.T, r *storeFixture) {
			r.pool.db.SetMaxIdleConns(0)
			for _, outage := range []bool{false, true} {
				r.server.loginErr = cause
				if err := r.swap(); !errors.Is(err, cause) || errors.Is(err, backend.ErrUnavailable) != outage {
					t.Errorf("got %v, want ErrUnavailable: %v", err, outage)
				}
				r.server.loginErr = nil
				r.wantErrorIs(r.swap(), nil)
			}
			r.pool.db.Close()
			if err := r.swap(); err == nil || errors.Is(err, backend.ErrUnavailable) {
				t.Errorf("with a closed pool: got %v, want an error that ends Lock", err)
			}
		})
	}
}

func TestConnectionsDoNotGrowWithCalls(t *testing.T) {
	for limit, want := range map[int]int{0: maxStatements, 40: 40} {
		runWithFixture(t, PostgreSQL, func(t *testing.T, r *storeFixture) {
			r.pool.db.SetMaxOpenConns(limit)
			r.server.newConn.delay = time.Millisecond
			r.server.setBehavior(r.server.newConn)
			var wg sync.WaitGroup
			for range 300 {
				wg.Go(func() {
					if err := r.swap(); err != nil {
						t.Error(err)
					}
				})
			}
			wg.Wait()
			r.wantConns(want, want)
		})
	}
}

func TestTimeoutWaitingForThePoolClosesNoConnection(t *testing.T) {
	runWithFixture(t, PostgreSQL, func(t *testing.T, r *storeFixture) {
		r.pool.db.SetMaxOpenConns(idleConns)
		r.server.setBehavior(connBehavior{delay: silenceLimit / 2})
		var wg sync.WaitGroup
		for range 300 {
			wg.Go(func() { _ = r.get(time.Second) })
		}
		wg.Wait()
		time.Sleep(time.Minute)
		r.wantConns(idleConns, idleConns)
	})
}

func TestAbandonedStatementIsNotSent(t *testing.T) {
	runWithFixture(t, PostgreSQL, func(t *testing.T, r *storeFixture) {
		r.pool.db.SetMaxOpenConns(1)
		busy, err := r.pool.db.Conn(t.Context())
		r.wantErrorIs(err, nil)
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		_, err = r.Swap(ctx, "k", "", nil)
		r.wantErrorIs(err, context.DeadlineExceeded)
		busy.Close()
		if synctest.Wait(); len(r.server.writes) > 0 {
			t.Errorf("the server got %q", r.server.writes)
		}
	})
}

func TestCloseWaitsForStatementsAndRefusesNewOnes(t *testing.T) {
	runWithFixture(t, PostgreSQL, func(t *testing.T, r *storeFixture) {
		r.server.setBehavior(connBehavior{delay: noAnswerDelay})
		r.wantErrorIs(r.get(time.Millisecond), context.DeadlineExceeded)
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		r.wantErrorIs(r.Close(ctx), context.DeadlineExceeded)
		r.wantErrorIs(r.swap(), errClosed)
		r.wantErrorIs(r.Close(t.Context()), nil)
		r.wantErrorIs(r.Close(ctx), nil)
	})
}

func TestWriteSucceedsIfNotifyFails(t *testing.T) {
	runWithFixture(t, PostgreSQL, func(t *testing.T, r *storeFixture) {
		const queueFull, denied = postgresReply("54000"), postgresReply("42501")
		var notifications int
		var writeErr error
		r.server.onWrite = func(text string) error {
			if strings.Contains(text, "pg_notify") {
				notifications++
				return queueFull
			}
			return writeErr
		}
		for _, step := range []struct {
			after                  time.Duration
			waiter                 string
			err                    error
			notifications, reports int
		}{
			{after: 0, waiter: "", err: nil, notifications: 0, reports: 0},
			{after: 0, waiter: "w", err: denied, notifications: 1, reports: 0},
			{after: 0, waiter: "w", err: nil, notifications: 2, reports: 1},
			{after: notifyPause - 1, waiter: "w", err: nil, notifications: 2, reports: 1},
			{after: 1, waiter: "w", err: nil, notifications: 3, reports: 2},
		} {
			time.Sleep(step.after)
			writeErr = step.err
			r.wantErrorIs(r.update(t.Context(), updateRowSQL, step.waiter, "{}", "next", []byte("k"), "v"), step.err)
			if notifications != step.notifications || len(r.reports) != step.reports {
				t.Fatalf("%+v: got %d notifications and the reports %v", step, notifications, r.reports)
			}
		}
		r.wantErrorIs(r.reports[0], queueFull)
	})
}

func TestOnlyAnInsertCreatesTheTable(t *testing.T) {
	runWithFixture(t, PostgreSQL, func(t *testing.T, r *storeFixture) {
		var exists, rivalCreates bool
		var createErr error
		r.server.onWrite = func(text string) error {
			if strings.HasPrefix(text, "CREATE") {
				exists = createErr == nil || rivalCreates
				return createErr
			}
			if !exists {
				return postgresReply("42P01")
			}
			return nil
		}
		insert := func() error {
			exists = false
			_, err := r.Swap(t.Context(), "k", "", nil)
			return err
		}
		r.wantErrorIs(r.swap(), cas.ErrConflict)
		r.wantErrorIs(insert(), nil)
		createErr = postgresReply("42501")
		r.wantErrorIs(insert(), createErr)
		r.wantErrorIs(insert(), ErrNoTable)
		createErr, rivalCreates = postgresReply("23505"), true
		r.wantErrorIs(insert(), nil)
		r.noCreate = true
		r.wantErrorIs(insert(), ErrNoTable)
		r.wantErrorIs(r.swap(), ErrNoTable)
	})
}

func TestStatementsStayWithTheFirstSchema(t *testing.T) {
	for _, first := range []struct {
		catalog oneRow
		verbs   []string
	}{
		{oneRow{"a", "me", "me", "a", "a", "a", true, int64(1), "a", false}, []string{"INSERT INTO", "UPDATE"}},
		{oneRow{"a", "me", "me", "a", "a", "", false, int64(0), "a", false}, []string{"CREATE TABLE IF NOT EXISTS", "INSERT INTO", "UPDATE"}},
	} {
		runWithFixture(t, PostgreSQL, func(t *testing.T, r *storeFixture) {
			r.table, _ = newTable(PostgreSQL, "locks")
			r.server.catalog = oneRow{"b", "me", "me", "a", "b", "a", false, int64(1), "a", false}
			r.wantErrorIs(r.swap(), ErrSearchPath)
			r.server.catalog = first.catalog
			_, err := r.Swap(t.Context(), "k", "", nil)
			r.wantErrorIs(err, nil)
			r.server.catalog = oneRow{"b", "me", "me", "a", "b", "b", true, int64(2), "a", false}
			r.wantErrorIs(r.swap(), nil)
			if !slices.EqualFunc(r.server.writes, first.verbs, func(text, verb string) bool { return strings.HasPrefix(text, verb+` "a"."locks" `) }) {
				t.Errorf("got %q, want %q in the schema a", r.server.writes, first.verbs)
			}
		})
	}
}

// fakeListener is a store with a ListenFunc, which receives every notification while
// getsNotifications is set.
type fakeListener struct {
	*listeningStore
	getsNotifications bool
	notify            func(string)
	fail              chan error
	starts, running   int
}

func (r *storeFixture) newListener(hears bool) *fakeListener {
	l := &fakeListener{getsNotifications: hears, fail: make(chan error)}
	r.server.onWrite = func(text string) error {
		_, after, _ := strings.Cut(text, "decode('")
		digits, _, _ := strings.Cut(after, "'")
		payload, err := hex.DecodeString(digits)
		if l.getsNotifications && l.notify != nil {
			l.notify(string(payload))
		}
		return err
	}
	l.listeningStore = newListeningStore(r.store, func(ctx context.Context, _ string, notify func(string)) error {
		r.server.mu.Lock()
		l.notify, l.starts, l.running = notify, l.starts+1, l.running+1
		r.server.mu.Unlock()
		defer func() { l.running-- }()
		select {
		case <-ctx.Done():
			return ctx.Err()
		case err := <-l.fail:
			return err
		}
	})
	return l
}

// watch calls Watch with a time-out of one second.
func (l *fakeListener) watch(waiter string) error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	return l.Watch(ctx, "k", "v", waiter)
}

// wantStartAfter sleeps for pause, and then checks that a waiter starts a new listener, and that
// the listener becomes ready.
func (l *fakeListener) wantStartAfter(r *storeFixture, pause time.Duration) {
	r.t.Helper()
	time.Sleep(pause)
	synctest.Wait()
	r.wantErrorIs(l.watch("w"), errNotListening)
	time.Sleep(time.Second)
	r.wantErrorIs(l.watch("w"), context.DeadlineExceeded)
}

func TestListenerWakesOnlyItsWaiter(t *testing.T) {
	runWithFixture(t, PostgreSQL, func(t *testing.T, r *storeFixture) {
		l := r.newListener(true)
		l.wantStartAfter(r, 0)
		time.AfterFunc(time.Millisecond, func() { l.notify("a"); l.notify("b") })
		r.wantErrorIs(l.watch("b"), nil)
		r.wantErrorIs(l.watch("a"), nil) // "a" was notified before it called Watch
		r.wantErrorIs(l.watch("a"), context.DeadlineExceeded)
		r.wantErrorIs(l.Close(t.Context()), nil)
		if l.starts != 1 || l.running != 0 || len(l.waiters) > 0 || len(r.reports) > 0 {
			t.Errorf("%d listeners, of which %d run, the waiters %v and the reports %v", l.starts, l.running, l.waiters, r.reports)
		}
	})
}

func TestListenerIsReplaced(t *testing.T) {
	runWithFixture(t, PostgreSQL, func(t *testing.T, r *storeFixture) {
		l := r.newListener(false)
		defer l.Close(t.Context())
		r.wantErrorIs(l.watch("w"), errNotListening)
		time.Sleep(testNotificationTimeout + listenRetryPause)
		r.wantErrorIs(l.watch("w"), errNotListening)
		l.getsNotifications = true
		l.wantStartAfter(r, noNotificationsRetryPause)

		time.AfterFunc(time.Millisecond, func() { l.fail <- io.EOF })
		r.wantErrorIs(l.watch("w"), nil)
		l.wantStartAfter(r, listenRetryPause)

		r.pool.refresh(0)
		r.wantErrorIs(l.watch("w"), errNotListening)
		l.wantStartAfter(r, listenRetryPause)
		if synctest.Wait(); l.starts != 4 || len(r.reports) != 2 || !errors.Is(r.reports[0], errNoNotifications) || !errors.Is(r.reports[1], io.EOF) {
			t.Errorf("%d listeners, and the reports %v", l.starts, r.reports)
		}
	})
}

func TestConflictSaysWhetherTheWriteWasSentAgain(t *testing.T) {
	runWithFixture(t, PostgreSQL, func(t *testing.T, r *storeFixture) {
		r.server.noMatch = true
		r.wantErrorIs(r.swap(), cas.Conflict(false))
		r.server.onWrite = func(string) error { // the connection breaks before the reply
			r.server.onWrite = nil
			return driver.ErrBadConn
		}
		r.wantErrorIs(r.swap(), cas.Conflict(true))
	})
}
