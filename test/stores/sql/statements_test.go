package sql_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/sqldb"
)

// statementCounter counts the statements that a driver sends.
type statementCounter struct{ atomic.Int64 }

func (c *statementCounter) TraceQueryStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceQueryStartData) context.Context {
	c.Add(1)
	return ctx
}

func (*statementCounter) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}

func (c *statementCounter) open(t testing.TB, dsn string) *sql.DB {
	config, err := pgx.ParseConfig(dsn)
	must(t, err)
	config.Tracer = c
	db := stdlib.OpenDB(*config)
	t.Cleanup(func() { db.Close() })
	return db
}

// countingConnector counts statements for a driver that has no tracer. Its connections offer only
// Prepare, so database/sql calls Prepare once for each statement.
type (
	countingConnector struct {
		*statementCounter
		driver driver.Driver
		dsn    string
	}
	countingConn struct {
		driver.Conn
		*statementCounter
	}
)

func (c countingConnector) Driver() driver.Driver { return c.driver }

func (c countingConnector) Connect(context.Context) (driver.Conn, error) {
	conn, err := c.driver.Open(c.dsn)
	return countingConn{conn, c.statementCounter}, err
}

func (c countingConn) Prepare(text string) (driver.Stmt, error) {
	c.Add(1)
	return c.Conn.Prepare(text)
}

func testStatementCounts(t *testing.T, d *database) {
	var c statementCounter
	var db *sql.DB
	if d.dialect == sqldb.PostgreSQL {
		db = c.open(t, d.dsn)
	} else {
		db = sql.OpenDB(countingConnector{&c, d.openPool(t, "").Driver(), d.dsn})
		t.Cleanup(func() { db.Close() })
	}
	b, ctx := d.newBackend(t, db, sqldb.Options{Table: uniqueName()}), t.Context()
	must(t, b.Check(ctx))
	// expect checks that a call of f normally sends want statements. It repeats f until it has seen
	// ten pairs of consecutive calls with exactly that count. Some calls send more statements,
	// because:
	//   - a slow request invalidates the estimate of the server's clock,
	//   - Acquire reads the row once a second, or
	//   - the backend rechecks whether MySQL is writable.
	//
	// TestFreeKeyIsLockedAndReleasedWithoutARead in package cas counts all calls, in virtual time.
	expect := func(what string, want int64, f func()) {
		t.Helper()
		// slack is how long a request may take without invalidating the backend's estimate of the
		// server's clock.
		const slack = 50 * time.Millisecond
		var before, pairs, quick int64
		for deadline := time.Now().Add(waitLimit); pairs < 10; {
			began := time.Now()
			c.Store(0)
			f()
			got, late := c.Load(), time.Now().After(deadline)
			if time.Since(began) < slack {
				quick++
			}
			switch {
			case got == want && before == want:
				pairs++
			case got < want || late && quick >= 100:
				t.Fatalf("%s took %d and then %d statements, want %d", what, before, got, want)
			case late:
				t.Skipf("not checked: the statements of %s, since only %d calls took less than %v", what, quick, slack)
			}
			before = got
		}
	}
	cycle, renewal := int64(2), int64(2)
	// MySQL needs more statements: Acquire reads the row first, and a query follows each write.
	if d.dialect == sqldb.MySQL {
		cycle, renewal = 5, 3
	}
	expect("a cycle on a new key", cycle, func() { must(t, b.Release(ctx, mustAcquire(t, b, uniqueName(), "a"))) })
	expect("a cycle on one key", cycle, func() { must(t, b.Release(ctx, mustAcquire(t, b, "k", "a"))) })
	held := mustAcquire(t, b, "k", "b")
	expect("Renew", renewal, func() { must(t, b.Renew(ctx, held)) })
	expect("a refusal", 1, func() {
		_, err := b.Acquire(ctx, newLease("k", "c"))
		wantError(t, err, backend.ErrHeld)
	})
}

// Acquire must fail once its connection becomes read-only or stops committing, even on the fast
// path that writes without reading first.
func testAcquireFailsWhenWritesStopCommitting(t *testing.T, d *database) {
	changes := map[sqldb.Dialect][][2]string{
		sqldb.PostgreSQL: {{"SET default_transaction_read_only = on", "SELECT 1"}},
		sqldb.MySQL:      {{"SET autocommit = 0", "SELECT 1"}, {"SET GLOBAL read_only = 1", "SET GLOBAL read_only = 0"}},
		sqldb.SQLite:     {{"PRAGMA query_only = 1", "SELECT 1"}},
	}
	for _, change := range changes[d.dialect] {
		for _, key := range []string{"k", "new"} {
			db, admin, o := d.openPool(t, ""), d.openPool(t, ""), sqldb.Options{Table: uniqueName()}
			db.SetMaxOpenConns(1)
			b := d.newBackend(t, db, o)
			must(t, b.Release(t.Context(), mustAcquire(t, b, "k", "a")))
			mustExec(t, db, change[0])
			_, err := b.Acquire(t.Context(), newLease(key, "b"))
			mustExec(t, admin, change[1])
			if err == nil || errors.Is(err, backend.ErrHeld) {
				t.Errorf("Acquire of %s after %s: got %v, want a failure", key, change[0], err)
			}
			db.Close()
		}
	}
}

// Tokens must keep rising after the rows are deleted, since tokens come from the database's clock.
// That holds whether or not Acquire reads the row before it writes.
func testTokensAfterDeletions(t *testing.T, d *database) {
	db, o := d.openPool(t, ""), sqldb.Options{Table: uniqueName()}
	clients := []backend.Backend{d.newBackend(t, db, o), d.newBackend(t, db, o)}
	var last backend.Token
	for i := range 20 {
		// Use a new key, so that Acquire can write without reading first. If a client last saw a
		// key held, its Acquire reads the row before writing.
		key := uniqueName()
		for _, b := range []backend.Backend{clients[i%2], clients[1-i%2]} {
			held := mustAcquire(t, b, key, "a")
			if held.Token <= last {
				t.Fatalf("the token %d came after %d", held.Token, last)
			}
			last = held.Token
			mustExec(t, db, "DELETE FROM "+o.Table)
		}
	}
}
