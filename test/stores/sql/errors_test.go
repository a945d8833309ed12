package sql_test

import (
	"errors"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/sqldb"
	"github.com/distmutex/distmutex/test/internal/sqltest"
)

// wantPermanentError checks that err contains words, and is an error that Lock would return instead
// of waiting.
func wantPermanentError(t *testing.T, err error, words string) {
	t.Helper()
	if err == nil || errors.Is(err, backend.ErrUnavailable) || backend.IsDefinite(err) || !strings.Contains(err.Error(), words) {
		t.Errorf("got %v, want an error with %q that is not ErrUnavailable", err, words)
	}
}

// tryAcquire acquires a new key with a new client.
func (d *database) tryAcquire(t *testing.T, dsn string, o sqldb.Options) error {
	t.Helper()
	db := sqltest.Open(t, d.driver, dsn)
	defer db.Close()
	_, err := d.newBackend(t, db, o).Acquire(t.Context(), newLease(uniqueName(), "a"))
	return err
}

// wantLockAndListWork checks that the user of dsn can lock, unlock and list.
func (d *database) wantLockAndListWork(t *testing.T, dsn, table string) {
	t.Helper()
	db := sqltest.Open(t, d.driver, dsn)
	defer db.Close()
	b := d.newBackend(t, db, sqldb.Options{Table: table})
	must(t, b.Release(t.Context(), mustAcquire(t, b, "k", "a")))
	_, err := b.List(t.Context(), "")
	must(t, err)
}

func TestSetupErrorsNameTheirRemedy(t *testing.T) {
	t.Parallel()
	check := func(t *testing.T, d *database) {
		for _, other := range []sqldb.Dialect{sqldb.PostgreSQL, sqldb.MySQL, sqldb.SQLite} {
			if other != d.dialect {
				mistaken := *d
				mistaken.dialect = other
				wantPermanentError(t, mistaken.tryAcquire(t, d.dsn, sqldb.Options{}), fmt.Sprintf(" on %v: ", other))
			}
		}
		mustExec(t, sqltest.Open(t, d.driver, d.dsn), "CREATE TABLE orders (id int)")
		wantPermanentError(t, d.tryAcquire(t, d.dsn, sqldb.Options{Table: "orders"}), "choose another name")
	}
	const rights = "needs SELECT, INSERT, UPDATE and DELETE"
	t.Run("PostgreSQL", func(t *testing.T) {
		server := sqltest.PostgreSQL(t)
		d := newServerDatabase(sqldb.PostgreSQL, server, server)
		check(t, d)
		must(t, d.tryAcquire(t, d.dsn, sqldb.Options{}))
		mustExec(t, server.Open(t), "CREATE ROLE app LOGIN")
		wantPermanentError(t, d.tryAcquire(t, strings.Replace(d.dsn, "postgres@", "app@", 1), sqldb.Options{}), rights)
	})
	t.Run("MySQL", func(t *testing.T) {
		server := sqltest.MySQL(t)
		d := newServerDatabase(sqldb.MySQL, server, server)
		check(t, d)
		wantPermanentError(t, d.tryAcquire(t, strings.Replace(d.dsn, "/app?", "/?", 1), sqldb.Options{}), "name one in the DSN")
		mustExec(t, server.Open(t), "CREATE USER reader IDENTIFIED BY 'p'", "GRANT SELECT ON app.* TO reader")
		_, address, _ := strings.Cut(d.dsn, "@")
		wantPermanentError(t, d.tryAcquire(t, "reader:p@"+address, sqldb.Options{}), rights)
	})
	t.Run("SQLite", func(t *testing.T) {
		d := &database{dialect: sqldb.SQLite, driver: "sqlite", dsn: sqliteDSN(t)}
		check(t, d)
		wantPermanentError(t, d.tryAcquire(t, strings.Replace(d.dsn, "locks.db", "none/locks.db", 1), sqldb.Options{}), "folder exists")
	})
}

func testPostgreSQLErrors(t *testing.T, d *database) {
	db, o := d.openPool(t, ""), sqldb.Options{Table: "public." + uniqueName()}
	app := strings.Replace(d.dsn, "postgres@", "app@", 1)
	wantPermanentError(t, d.tryAcquire(t, app, o), "28000")
	wantPermanentError(t, d.tryAcquire(t, strings.Replace(d.dsn, "/postgres?", "/other?", 1), o), "3D000")

	// The first of two addresses resets the connection, and the second refuses the user.
	l, err := net.Listen("tcp4", "127.0.0.1:0")
	must(t, err)
	defer l.Close()
	go func() {
		for c, err := l.Accept(); err == nil; c, err = l.Accept() {
			_ = c.(*net.TCPConn).SetLinger(0)
			c.Close()
		}
	}()
	refusal := d.tryAcquire(t, strings.Replace(app, "@", "@"+l.Addr().String()+",", 1), o)
	wantPermanentError(t, refusal, "28000")
	if _, ok := errors.AsType[*pgconn.PgError](refusal); !ok {
		t.Errorf("%v does not wrap the driver's error", refusal)
	}

	mustExec(t, db, "CREATE ROLE app LOGIN", "REVOKE CREATE ON SCHEMA public FROM PUBLIC")
	wantPermanentError(t, d.tryAcquire(t, app, o), "creating the table")
	must(t, d.tryAcquire(t, d.dsn, o))
	wantPermanentError(t, d.tryAcquire(t, app, o), "42501")
	mustExec(t, db, "GRANT SELECT, INSERT, UPDATE, DELETE ON "+o.Table+" TO app")
	d.wantLockAndListWork(t, app, o.Table)

	mustExec(t, db, "ALTER ROLE app CONNECTION LIMIT 0")
	wantError(t, d.tryAcquire(t, app, o), backend.ErrUnavailable)
	wantError(t, d.tryAcquire(t, d.dsn+"&default_transaction_read_only=on", o), backend.ErrUnavailable)

	tx, err := db.Begin()
	must(t, err)
	_, err = tx.Exec("LOCK TABLE " + o.Table)
	must(t, err)
	wantError(t, d.tryAcquire(t, d.dsn+"&lock_timeout=10", o), backend.ErrUnavailable)
	wantError(t, d.tryAcquire(t, d.dsn, sqldb.Options{Table: o.Table, Timeout: 50 * time.Millisecond}), backend.ErrUnavailable)
	must(t, tx.Rollback())

	// A test can't fill the disk, so a trigger raises the server's error.
	mustExec(t, db, "CREATE FUNCTION no_space() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE disk_full; END'",
		"CREATE TRIGGER no_space BEFORE UPDATE ON "+o.Table+" EXECUTE PROCEDURE no_space()")
	wantError(t, d.tryAcquire(t, d.dsn, o), backend.ErrFull)
}

func testPgBouncerErrors(t *testing.T, d *database) {
	o := sqldb.Options{Table: uniqueName()}
	wantPermanentError(t, d.tryAcquire(t, strings.Replace(d.dsn, "/postgres?", "/other?", 1), o), "08P01")

	// While a transaction occupies the pooler's only connection, Acquire must return
	// ErrUnavailable.
	small := sqltest.PgBouncer(t, d.primary, "default_pool_size = 1", "query_wait_timeout = 1")
	tx, err := small.Open(t).Begin()
	must(t, err)
	wantError(t, d.tryAcquire(t, small.DSN(small.Addr), o), backend.ErrUnavailable)
	must(t, tx.Rollback())
	// Retry, since on a busy machine the call can exceed the pooler's time-out even though the
	// connection is free.
	eventually(t, "the pooler answers", func() bool {
		err = d.tryAcquire(t, small.DSN(small.Addr), o)
		return !errors.Is(err, backend.ErrUnavailable)
	})
	must(t, err)
}

func testMySQLErrors(t *testing.T, d *database) {
	db, o := d.openPool(t, ""), sqldb.Options{Table: "app." + uniqueName()}
	app := strings.Replace(d.dsn, "root@", "app:hunter2@", 1)
	err := d.tryAcquire(t, app, o)
	if wantPermanentError(t, err, "Access denied"); err != nil && strings.Contains(err.Error(), "hunter2") {
		t.Errorf("%v has the password", err)
	}
	must(t, d.tryAcquire(t, d.dsn, o))
	wantPermanentError(t, d.tryAcquire(t, d.dsn+"&autocommit=0", o), "add autocommit=1")
	must(t, d.tryAcquire(t, d.dsn+"&autocommit=0&autocommit=1", o))

	for _, user := range []string{"app@localhost", "app@'127.0.0.1'"} {
		mustExec(t, db, "CREATE USER "+user+" IDENTIFIED BY 'hunter2'", "GRANT SELECT ON "+o.Table+" TO "+user)
	}
	wantPermanentError(t, d.tryAcquire(t, app, o), "1142")
	mustExec(t, db, "GRANT SELECT, INSERT, UPDATE, DELETE ON "+o.Table+" TO app@localhost, app@'127.0.0.1'")
	d.wantLockAndListWork(t, app, o.Table)

	mustExec(t, db, "SET GLOBAL read_only = 1")
	err = d.tryAcquire(t, app, o)
	mustExec(t, db, "SET GLOBAL read_only = 0")
	wantError(t, err, backend.ErrUnavailable)

	// A test can't fill the disk, so a trigger raises the server's error.
	mustExec(t, db, "CREATE TRIGGER no_space BEFORE UPDATE ON "+o.Table+" FOR EACH ROW SIGNAL SQLSTATE 'HY000' SET MYSQL_ERRNO = 1114")
	wantError(t, d.tryAcquire(t, d.dsn, o), backend.ErrFull)
}

func testSQLiteErrors(t *testing.T, d *database) {
	var o sqldb.Options
	wantPermanentError(t, d.tryAcquire(t, ":memory:", o), "in memory")
	inMemory := sqltest.Open(t, d.driver, ":memory:")
	inMemory.SetMaxOpenConns(1)
	schema, err := sqldb.Schema(sqldb.SQLite, "")
	must(t, err)
	mustExec(t, inMemory, schema)
	wantPermanentError(t, d.newBackend(t, inMemory, o).Check(t.Context()), "in memory")
	dsn := sqliteDSN(t)
	wantPermanentError(t, d.tryAcquire(t, strings.Replace(dsn, "locks.db", "missing/locks.db", 1), o), "unable to open")
	must(t, d.tryAcquire(t, dsn, o))
	wantPermanentError(t, d.tryAcquire(t, dsn+"&_pragma=query_only(1)", o), "readonly")

	tx, err := sqltest.Open(t, d.driver, dsn+"&_txlock=immediate").Begin()
	must(t, err)
	wantError(t, d.tryAcquire(t, dsn, sqldb.Options{Timeout: 50 * time.Millisecond}), backend.ErrUnavailable)
	must(t, tx.Rollback())

	b := d.newBackend(t, sqltest.Open(t, d.driver, dsn+"&_pragma=max_page_count(4)"), o)
	for i := 0; err == nil && i < 1000; i++ {
		_, err = b.Acquire(t.Context(), newLease(fmt.Sprint(i), "a"))
	}
	wantError(t, err, backend.ErrFull)
}
