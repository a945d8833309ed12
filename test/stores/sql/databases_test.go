package sql_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	_ "modernc.org/sqlite"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/cas"
	"github.com/distmutex/distmutex/backend/sqldb"
	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/mutex"
	"github.com/distmutex/distmutex/test/internal/sqltest"
)

func TestMain(m *testing.M) {
	if dsn := os.Getenv(migrateEnv); dsn != "" {
		if err := runMigrations(dsn); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		return
	}
	m.Run()
	os.RemoveAll(programDir)
}

// database is one database under test. Each test function starts its servers once, and its
// subtests use tables of their own.
type database struct {
	dialect     sqldb.Dialect
	driver, dsn string
	version     string
	server      *sqltest.Server // the server that clients connect to; nil for SQLite
	primary     *sqltest.Server // the server that stores the data
}

func newServerDatabase(d sqldb.Dialect, server, primary *sqltest.Server) *database {
	return &database{d, server.Driver, server.DSN(server.Addr), server.Version, server, primary}
}

func sqliteDSN(t testing.TB) string {
	return "file:" + filepath.ToSlash(filepath.Join(t.TempDir(), "locks.db")) + "?_pragma=journal_mode(WAL)&_pragma=synchronous(NORMAL)"
}

func TestPostgreSQL(t *testing.T) {
	t.Parallel()
	pg := sqltest.PostgreSQL(t)
	d := newServerDatabase(sqldb.PostgreSQL, pg, pg)
	d.runUnpooledTests(t)
	d.run(t, "lazy commits", testSwitchToAsyncCommit)
	d.run(t, "stored timeline", testStoredTimeline)
	d.run(t, "hidden timeline", testServerThatHidesItsTimeline)
	d.run(t, "listen", testListen)
	d.run(t, "closed pool of pgx", testClosedPgxPool)
	d.run(t, "errors", testPostgreSQLErrors)
	d.runIfFull(t, "abandoned statements", testAbandonedStatements)
	d.runCommonTests(t)
	d.runIfLong(t, "cookbook", testCookbook)
	d.runIfFull(t, "conformance", testConformance)
}

func TestPgBouncer(t *testing.T) {
	effort.Full(t, "PgBouncer")
	t.Parallel()
	pg := sqltest.PostgreSQL(t)
	d := newServerDatabase(sqldb.PostgreSQL, sqltest.PgBouncer(t, pg), pg)
	d.runIfLong(t, "mute listener", testListenerBehindPooler)
	d.run(t, "errors", testPgBouncerErrors)
	d.runIfLong(t, "abandoned statements", testAbandonedStatements)
	d.run(t, "modes of pgx", testModesOfPgx)
	d.run(t, "leaked SET", testFirstUseAfterALeakedSearchPath)
	d.run(t, "leaked role", testFirstUseAfterALeakedRole)
	d.run(t, "default role", testLoginWithADefaultRole)
	d.run(t, "table of another role", testTableOfAnotherRole)
	d.runCommonTests(t)
	d.runIfLong(t, "goose", testGoose)
	d.runIfLong(t, "conformance", testConformance)
}

// TestPq tests lib/pq behind a pooler. With that driver, the backend sends statements without
// parameters.
func TestPq(t *testing.T) {
	effort.Long(t, "every statement with lib/pq")
	t.Parallel()
	pg := sqltest.PostgreSQL(t)
	pooler := sqltest.PgBouncer(t, pg, "ignore_startup_parameters = extra_float_digits")
	pooler.UsePq()
	d := newServerDatabase(sqldb.PostgreSQL, pooler, pg)
	d.run(t, "tokens", testTokensAfterDeletions)
	d.run(t, "first use", testFirstUse)
	d.run(t, "bad rows", testBadRows)
	d.run(t, "list and sweep", testListAndSweep)
	d.run(t, "abandoned statements", testAbandonedStatements)
	d.run(t, "conformance", testConformance)
}

func TestMySQL(t *testing.T) {
	effort.Full(t, "MySQL")
	t.Parallel()
	my := sqltest.MySQL(t)
	d := newServerDatabase(sqldb.MySQL, my, my)
	d.runUnpooledTests(t)
	d.run(t, "errors", testMySQLErrors)
	d.run(t, "abandoned statements", testAbandonedStatements)
	d.runCommonTests(t)
	d.runIfLong(t, "cookbook", testCookbook)
	d.runIfFull(t, "conformance", testConformance)
}

func TestSQLite(t *testing.T) {
	t.Parallel()
	d := &database{dialect: sqldb.SQLite, driver: "sqlite", dsn: sqliteDSN(t)}
	if err := d.openPool(t, "").QueryRow("SELECT 'SQLite ' || sqlite_version()").Scan(&d.version); err != nil {
		t.Fatal(err)
	}
	d.runUnpooledTests(t)
	d.run(t, "errors", testSQLiteErrors)
	d.run(t, "deleted file", testDeletedFile)
	d.runCommonTests(t)
	d.runIfLong(t, "cookbook", testCookbook)
	d.runIfFull(t, "conformance", testConformance)
}

// runUnpooledTests runs the tests that need a connection without a pooler.
func (d *database) runUnpooledTests(t *testing.T) {
	d.run(t, "statements", testStatementCounts)
	d.run(t, "connection changes", testAcquireFailsWhenWritesStopCommitting)
}

func (d *database) runCommonTests(t *testing.T) {
	d.run(t, "closed DB", testClosedDB)
	d.run(t, "tokens", testTokensAfterDeletions)
	d.run(t, "first use", testFirstUse)
	d.run(t, "bad rows", testBadRows)
	d.run(t, "readers", testInspectCountsReaders)
	d.run(t, "isolation", testIsolation)
	d.run(t, "close", testClose)
	d.runIfFull(t, "list and sweep", testListAndSweep)
}

func (d *database) run(t *testing.T, name string, test func(*testing.T, *database)) {
	t.Run(name, func(t *testing.T) { test(t, d) })
}

func (d *database) runIfFull(t *testing.T, name string, test func(*testing.T, *database)) {
	t.Run(name, func(t *testing.T) {
		effort.Full(t, name)
		test(t, d)
	})
}

func (d *database) runIfLong(t *testing.T, name string, test func(*testing.T, *database)) {
	t.Run(name, func(t *testing.T) {
		effort.Long(t, name)
		test(t, d)
	})
}

// openPool returns a connection pool. params holds extra DSN parameters, each beginning with "&",
// and may be empty.
func (d *database) openPool(t testing.TB, params string) *sql.DB {
	return sqltest.Open(t, d.driver, d.dsn+params)
}

func (d *database) newBackend(t testing.TB, db *sql.DB, o sqldb.Options) *cas.Backend {
	t.Helper()
	if o.Timeout == 0 {
		o.Timeout = waitLimit // the machine may be loaded
	}
	b, err := sqldb.New(db, d.dialect, &o)
	must(t, err)
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), waitLimit)
		defer cancel()
		if err := b.Close(ctx); err != nil {
			t.Errorf("Close: %v", err)
		}
	})
	return b
}

const waitLimit = time.Minute

var tableCounter atomic.Int64

func uniqueName() string { return fmt.Sprint("locks_", tableCounter.Add(1)) }

// listenTo returns a sqldb.ListenFunc for pgx.
func listenTo(dsn string) sqldb.ListenFunc {
	return func(ctx context.Context, channel string, notify func(string)) error {
		conn, err := pgx.Connect(ctx, dsn)
		if err != nil {
			return err
		}
		defer conn.Close(ctx)
		_, err = conn.Exec(ctx, "LISTEN "+channel)
		for err == nil {
			n, waitErr := conn.WaitForNotification(ctx)
			if err = waitErr; err == nil {
				notify(n.Payload)
			}
		}
		return err
	}
}

func newSession(t testing.TB, b backend.Backend, o *mutex.Options) *mutex.Session {
	t.Helper()
	s, err := mutex.NewSession(b, o)
	must(t, err)
	t.Cleanup(func() { _ = s.Close(context.Background()) })
	return s
}

func newLease(key, owner string) backend.Lease {
	return backend.Lease{Key: key, Owner: owner, TTL: time.Hour}
}

func mustAcquire(t testing.TB, b backend.Backend, key, owner string) backend.Lease {
	t.Helper()
	held, err := b.Acquire(t.Context(), newLease(key, owner))
	must(t, err)
	return held
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantError(t testing.TB, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Fatalf("got %v, want %v", got, want)
	}
}

func mustExec(t testing.TB, db *sql.DB, statements ...string) {
	t.Helper()
	for _, s := range statements {
		if _, err := db.Exec(s); err != nil {
			t.Fatalf("%s: %v", s, err)
		}
	}
}

func countRows(t testing.TB, db *sql.DB, from string) (n int) {
	t.Helper()
	must(t, db.QueryRow("SELECT count(*) FROM "+from).Scan(&n))
	return n
}

func eventually(t testing.TB, what string, happened func() bool) {
	t.Helper()
	for deadline := time.Now().Add(waitLimit); !happened(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("waited %v for this: %s", waitLimit, what)
		}
	}
}

func awaitWaiters(t testing.TB, b *cas.Backend, key string, n int) {
	t.Helper()
	eventually(t, fmt.Sprint(n, " wait for ", key), func() bool {
		seen, err := b.Inspect(t.Context(), key)
		return err == nil && seen.Waiting == n
	})
}
