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

// server is a driver for tests in a bubble. It has no rows, and each write changes one.
type server struct {
	mu       sync.Mutex
	conns    []*conn
	writes   []string
	loginErr error
	catalog  oneRow             // the answer to a search for the table
	newConn  behavior           // of the next connections
	onWrite  func(string) error // called with mu held
	noMatch  bool               // writes change no row
	listed   oneRow             // the process list
}

type behavior struct {
	delay            time.Duration // of each answer
	readOnly, broken bool
	noAutocommit     bool
}

const silent = 24 * time.Hour

type conn struct {
	*server
	behavior
	closed bool
}

func (s *server) Driver() driver.Driver { return nil }

func (s *server) Connect(context.Context) (driver.Conn, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.loginErr != nil {
		return nil, s.loginErr
	}
	c := &conn{server: s, behavior: s.newConn}
	s.conns = append(s.conns, c)
	return c, nil
}

// change gives the existing connections a behavior.
func (s *server) change(b behavior) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range s.conns {
		c.behavior = b
	}
}

// count returns the number of connections that were made, and of those that are open.
func (s *server) count() (made, open int) {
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

func (*conn) Prepare(string) (driver.Stmt, error) { return nil, errors.ErrUnsupported }
func (*conn) Begin() (driver.Tx, error)           { return nil, errors.ErrUnsupported }

func (c *conn) Close() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.closed = true
	return nil
}

func (c *conn) answer(ctx context.Context) (behavior, error) {
	c.mu.Lock()
	b := c.behavior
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

func (c *conn) ExecContext(ctx context.Context, text string, _ []driver.NamedValue) (driver.Result, error) {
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

func (c *conn) QueryContext(ctx context.Context, text string, _ []driver.NamedValue) (driver.Rows, error) {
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
		return &processList{c.listed}, err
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

// rig is a store on a server, with a pool of idle connections.
type rig struct {
	*store
	server  *server
	t       *testing.T
	reports []error
}

const idle = 8

func inBubble(t *testing.T, d Dialect, test func(*testing.T, *rig)) {
	synctest.Test(t, func(t *testing.T) {
		r := &rig{server: new(server), t: t}
		db := sql.OpenDB(r.server)
		defer db.Close()
		db.SetMaxIdleConns(100)
		var conns [idle]*sql.Conn
		for i := range conns {
			conns[i], _ = db.Conn(t.Context())
		}
		for _, c := range conns {
			c.Close()
		}
		var err error
		r.store, err = newStore(db, d, Options{Table: "app.locks", Report: func(err error) { r.reports = append(r.reports, err) }})
		r.is(err, nil)
		defer r.Close(t.Context())
		test(t, r)
	})
}

func (r *rig) is(got, want error) {
	r.t.Helper()
	if !errors.Is(got, want) {
		r.t.Fatalf("got %v, want %v", got, want)
	}
}

func (r *rig) has(made, open int) {
	r.t.Helper()
	if m, o := r.server.count(); m != made || o != open {
		r.t.Fatalf("%d connections were made and %d are open, want %d and %d", m, o, made, open)
	}
}

func (r *rig) get(limit time.Duration) error {
	ctx, cancel := context.WithTimeout(r.t.Context(), limit)
	defer cancel()
	_, err := r.Get(ctx, "k")
	return err
}

func (r *rig) swap() error {
	_, err := r.Swap(r.t.Context(), "k", "v", []byte("{}"))
	return err
}

func TestTimeoutEndsAllSilentConnections(t *testing.T) {
	inBubble(t, PostgreSQL, func(t *testing.T, r *rig) {
		r.server.change(behavior{delay: silent})
		r.is(r.get(silenceLimit), context.DeadlineExceeded)
		r.is(r.get(time.Millisecond), nil)
		time.Sleep(time.Minute)
		r.has(idle+1, 1)
	})
}

func TestSilentStatementsMakeRoomAtOnce(t *testing.T) {
	inBubble(t, PostgreSQL, func(t *testing.T, r *rig) {
		r.pool.db.SetMaxOpenConns(idle)
		r.server.change(behavior{delay: silent})
		var wg sync.WaitGroup
		for range idle {
			wg.Go(func() { _ = r.get(silenceLimit) })
		}
		wg.Wait()
		r.has(idle, 0)
		r.is(r.get(time.Millisecond), nil)
	})
}

func TestImpatientCallerCostsNoConnection(t *testing.T) {
	inBubble(t, PostgreSQL, func(t *testing.T, r *rig) {
		r.server.change(behavior{delay: 900 * time.Millisecond})
		r.is(r.get(silenceLimit-1), context.DeadlineExceeded)
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(2*silenceLimit, cancel)
		_, err := r.Get(ctx, "k")
		r.is(err, context.Canceled)
		time.Sleep(time.Minute)
		r.has(idle, idle)

		r.server.change(behavior{delay: silent})
		r.is(r.get(time.Millisecond), context.DeadlineExceeded)
		time.Sleep(cancelAfter)
		r.has(idle, 0)
	})
}

func TestSQLiteKeepsItsConnections(t *testing.T) {
	inBubble(t, SQLite, func(t *testing.T, r *rig) {
		r.is(r.get(time.Second), nil)
		r.server.change(behavior{delay: 1500 * time.Millisecond})
		r.is(r.get(time.Second), context.DeadlineExceeded)
		time.Sleep(time.Minute)
		r.has(idle, idle)
	})
}

func TestBrokenConnectionsAreNoError(t *testing.T) {
	inBubble(t, PostgreSQL, func(t *testing.T, r *rig) {
		r.server.change(behavior{broken: true})
		r.is(r.swap(), nil)
		r.has(idle+1, 1)
		r.server.newConn.broken = true
		r.server.change(behavior{broken: true})
		r.is(r.swap(), backend.ErrUnavailable)
		r.has(idle+2, 0)
	})
}

func TestBusyConnectionOfAFormerPrimaryIsNotUsedAgain(t *testing.T) {
	inBubble(t, MySQL, func(t *testing.T, r *rig) {
		r.server.change(behavior{delay: time.Minute})
		var wg sync.WaitGroup
		wg.Go(func() { _ = r.get(time.Hour) })
		synctest.Wait()
		r.server.change(behavior{readOnly: true})
		r.is(r.swap(), backend.ErrUnavailable)
		wg.Wait()
		r.has(idle, 0)
		r.is(r.swap(), nil)
	})
}

func TestReadLeavesAFormerPrimary(t *testing.T) {
	inBubble(t, MySQL, func(t *testing.T, r *rig) {
		r.server.change(behavior{readOnly: true})
		if e, err := r.Get(t.Context(), "k"); err != nil || e.Version != "primary" {
			t.Errorf("got %+v, %v; want the row of the new primary", e, err)
		}
	})
}

func TestReadOnlyServerIsReadButNotWritten(t *testing.T) {
	inBubble(t, MySQL, func(t *testing.T, r *rig) {
		r.is(r.get(time.Second), nil)
		r.server.newConn.readOnly = true
		r.server.change(r.server.newConn)
		const seconds = 3
		for range 100 * seconds {
			r.is(r.get(time.Second), nil)
			r.is(r.swap(), errReadOnly)
			time.Sleep(10 * time.Millisecond)
		}
		r.has(idle+seconds, 1)
		if len(r.server.writes) > 0 {
			t.Errorf("it got %q", r.server.writes[0])
		}
	})
}

func TestSwitchoverAroundAWrite(t *testing.T) {
	for since, writes := range map[time.Duration]int{0: 1, writableFor + 1: 0} { // since the last read
		inBubble(t, MySQL, func(t *testing.T, r *rig) {
			r.is(r.get(time.Second), nil)
			time.Sleep(since)
			r.server.change(behavior{readOnly: true})
			if r.is(r.swap(), backend.ErrUnavailable); len(r.server.writes) != writes {
				t.Errorf("%v after a read, the former primary got %d writes, want %d", since, len(r.server.writes), writes)
			}
		})
	}
}

func TestWriteWithoutAReadChecksItsServer(t *testing.T) {
	for b, want := range map[behavior]error{{readOnly: true}: errReadOnly, {noAutocommit: true}: errNoAutocommit} {
		inBubble(t, MySQL, func(t *testing.T, r *rig) {
			r.is(r.get(time.Second), nil)
			r.server.change(b)
			_, err := r.Swap(t.Context(), "k", "v", []byte("{}"))
			r.is(err, want)
			if _, open := r.server.count(); open == idle {
				t.Errorf("%+v: the connection is still open", b)
			}
		})
	}
}

func TestWritableServerDoesNotHideAFailedWrite(t *testing.T) {
	inBubble(t, MySQL, func(t *testing.T, r *rig) {
		r.server.onWrite = func(string) error { return io.EOF }
		r.is(r.swap(), io.EOF)
	})
}

func TestValuesOfReadOnly(t *testing.T) {
	for value, want := range map[string]bool{"0": true, "OFF": true, "1": false, "ON": false, "NO_LOCK": false} {
		if new(primaryCheck).observe(value) != want {
			t.Errorf("read_only=%s: want writable to be %v", value, want)
		}
	}
}

type reply string

func (r reply) Error() string    { return string(r) }
func (r reply) SQLState() string { return string(r) }

func TestRefusedLoginIsAnOutageOnceOneHasWorked(t *testing.T) {
	for _, cause := range []error{reply("28P01"), errors.New("the source of tokens answered 503")} {
		inBubble(t, PostgreSQL, func(t *testing.T, r *rig) {
			r.pool.db.SetMaxIdleConns(0)
			for _, outage := range []bool{false, true} {
				r.server.loginErr = cause
				if err := r.swap(); !errors.Is(err, cause) || errors.Is(err, backend.ErrUnavailable) != outage {
					t.Errorf("got %v, want ErrUnavailable: %v", err, outage)
				}
				r.server.loginErr = nil
				r.is(r.swap(), nil)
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
		inBubble(t, PostgreSQL, func(t *testing.T, r *rig) {
			r.pool.db.SetMaxOpenConns(limit)
			r.server.newConn.delay = time.Millisecond
			r.server.change(r.server.newConn)
			var wg sync.WaitGroup
			for range 300 {
				wg.Go(func() {
					if err := r.swap(); err != nil {
						t.Error(err)
					}
				})
			}
			wg.Wait()
			r.has(want, want)
		})
	}
}

func TestQueueCostsNoConnection(t *testing.T) {
	inBubble(t, PostgreSQL, func(t *testing.T, r *rig) {
		r.pool.db.SetMaxOpenConns(idle)
		r.server.change(behavior{delay: silenceLimit / 2})
		var wg sync.WaitGroup
		for range 300 {
			wg.Go(func() { _ = r.get(time.Second) })
		}
		wg.Wait()
		time.Sleep(time.Minute)
		r.has(idle, idle)
	})
}

func TestAbandonedStatementIsNotSent(t *testing.T) {
	inBubble(t, PostgreSQL, func(t *testing.T, r *rig) {
		r.pool.db.SetMaxOpenConns(1)
		busy, err := r.pool.db.Conn(t.Context())
		r.is(err, nil)
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		_, err = r.Swap(ctx, "k", "", nil)
		r.is(err, context.DeadlineExceeded)
		busy.Close()
		if synctest.Wait(); len(r.server.writes) > 0 {
			t.Errorf("the server got %q", r.server.writes)
		}
	})
}

func TestClose(t *testing.T) {
	inBubble(t, PostgreSQL, func(t *testing.T, r *rig) {
		r.server.change(behavior{delay: silent})
		r.is(r.get(time.Millisecond), context.DeadlineExceeded)
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		r.is(r.Close(ctx), context.DeadlineExceeded)
		r.is(r.swap(), errClosed)
		r.is(r.Close(t.Context()), nil)
		r.is(r.Close(ctx), nil)
	})
}

func TestFailingNotificationsFailNoWrite(t *testing.T) {
	inBubble(t, PostgreSQL, func(t *testing.T, r *rig) {
		const queueFull, denied = reply("54000"), reply("42501")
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
		}{{0, "", nil, 0, 0}, {0, "w", denied, 1, 0}, {0, "w", nil, 2, 1}, {notifyPause - 1, "w", nil, 2, 1}, {1, "w", nil, 3, 2}} {
			time.Sleep(step.after)
			writeErr = step.err
			r.is(r.update(t.Context(), step.waiter, "{}", "next", []byte("k"), "v"), step.err)
			if notifications != step.notifications || len(r.reports) != step.reports {
				t.Fatalf("%+v: got %d notifications and the reports %v", step, notifications, r.reports)
			}
		}
		r.is(r.reports[0], queueFull)
	})
}

func TestOnlyAnInsertCreatesTheTable(t *testing.T) {
	inBubble(t, PostgreSQL, func(t *testing.T, r *rig) {
		var exists, rivalCreates bool
		var createErr error
		r.server.onWrite = func(text string) error {
			if strings.HasPrefix(text, "CREATE") {
				exists = createErr == nil || rivalCreates
				return createErr
			}
			if !exists {
				return reply("42P01")
			}
			return nil
		}
		insert := func() error {
			exists = false
			_, err := r.Swap(t.Context(), "k", "", nil)
			return err
		}
		r.is(r.swap(), cas.ErrConflict)
		r.is(insert(), nil)
		createErr = reply("42501")
		r.is(insert(), createErr)
		r.is(insert(), ErrNoTable)
		createErr, rivalCreates = reply("23505"), true
		r.is(insert(), nil)
		r.noCreate = true
		r.is(insert(), ErrNoTable)
		r.is(r.swap(), ErrNoTable)
	})
}

func TestStatementsStayWithTheFirstSchema(t *testing.T) {
	for _, first := range []struct {
		catalog oneRow
		verbs   []string
	}{
		{oneRow{"a", "me", "me", "a", "a", "a", true, int64(1)}, []string{"INSERT INTO", "UPDATE"}},
		{oneRow{"a", "me", "me", "a", "a", "", false, int64(0)}, []string{"CREATE TABLE IF NOT EXISTS", "INSERT INTO", "UPDATE"}},
	} {
		inBubble(t, PostgreSQL, func(t *testing.T, r *rig) {
			r.table, _ = newTable(PostgreSQL, "locks")
			r.server.catalog = oneRow{"b", "me", "me", "a", "b", "a", false, int64(1)}
			r.is(r.swap(), ErrSearchPath)
			r.server.catalog = first.catalog
			_, err := r.Swap(t.Context(), "k", "", nil)
			r.is(err, nil)
			r.server.catalog = oneRow{"b", "me", "me", "a", "b", "b", true, int64(2)}
			r.is(r.swap(), nil)
			if !slices.EqualFunc(r.server.writes, first.verbs, func(text, verb string) bool { return strings.HasPrefix(text, verb+` "a"."locks" `) }) {
				t.Errorf("got %q, want %q in the schema a", r.server.writes, first.verbs)
			}
		})
	}
}

// listener is a store with a ListenFunc, which hears every notification while hears is set.
type listener struct {
	*listeningStore
	hears           bool
	notify          func(string)
	fail            chan error
	starts, running int
}

func (r *rig) listener(hears bool) *listener {
	l := &listener{hears: hears, fail: make(chan error)}
	r.server.onWrite = func(text string) error {
		_, after, _ := strings.Cut(text, "decode('")
		digits, _, _ := strings.Cut(after, "'")
		payload, err := hex.DecodeString(digits)
		if l.hears && l.notify != nil {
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

// watch waits for a second.
func (l *listener) watch(waiter string) error {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	return l.Watch(ctx, "k", "v", waiter)
}

// startAfter checks that a waiter starts a new listener after a pause, and that this gets ready.
func (l *listener) startAfter(r *rig, pause time.Duration) {
	r.t.Helper()
	time.Sleep(pause)
	synctest.Wait()
	r.is(l.watch("w"), errNotListening)
	time.Sleep(time.Second)
	r.is(l.watch("w"), context.DeadlineExceeded)
}

func TestListenerWakesOnlyItsWaiter(t *testing.T) {
	inBubble(t, PostgreSQL, func(t *testing.T, r *rig) {
		l := r.listener(true)
		l.startAfter(r, 0)
		time.AfterFunc(time.Millisecond, func() { l.notify("a"); l.notify("b") })
		r.is(l.watch("b"), nil)
		r.is(l.watch("a"), nil) // its turn came before its Watch
		r.is(l.watch("a"), context.DeadlineExceeded)
		r.is(l.Close(t.Context()), nil)
		if l.starts != 1 || l.running != 0 || len(l.waiters) > 0 || len(r.reports) > 0 {
			t.Errorf("%d listeners, of which %d run, the waiters %v and the reports %v", l.starts, l.running, l.waiters, r.reports)
		}
	})
}

func TestListenerIsReplaced(t *testing.T) {
	inBubble(t, PostgreSQL, func(t *testing.T, r *rig) {
		l := r.listener(false)
		defer l.Close(t.Context())
		r.is(l.watch("w"), errNotListening)
		time.Sleep(muteAfter + retryAfter)
		r.is(l.watch("w"), errNotListening)
		l.hears = true
		l.startAfter(r, retryAfterMute)

		time.AfterFunc(time.Millisecond, func() { l.fail <- io.EOF })
		r.is(l.watch("w"), nil)
		l.startAfter(r, retryAfter)

		r.pool.refresh(0)
		r.is(l.watch("w"), errNotListening)
		l.startAfter(r, retryAfter)
		if synctest.Wait(); l.starts != 4 || len(r.reports) != 2 || !errors.Is(r.reports[0], errMute) || !errors.Is(r.reports[1], io.EOF) {
			t.Errorf("%d listeners, and the reports %v", l.starts, r.reports)
		}
	})
}

func TestConflictSaysWhetherTheWriteWasSentAgain(t *testing.T) {
	inBubble(t, PostgreSQL, func(t *testing.T, r *rig) {
		r.server.noMatch = true
		r.is(r.swap(), cas.Conflict(false))
		r.server.onWrite = func(string) error { // the connection breaks before the reply
			r.server.onWrite = nil
			return driver.ErrBadConn
		}
		r.is(r.swap(), cas.Conflict(true))
	})
}
