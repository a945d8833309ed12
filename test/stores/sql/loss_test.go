package sql_test

import (
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/cas"
	"github.com/distmutex/distmutex/backend/sqldb"
	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/test/internal/sqltest"
)

// With these settings, the server keeps ordinary commits only in memory for up to ten seconds.
// Granted locks must still survive a crash.
func TestLocksSurviveACrashWithSynchronousCommitOff(t *testing.T) {
	effort.Full(t, "a crash of PostgreSQL")
	t.Parallel()
	pg := sqltest.PostgreSQL(t, "synchronous_commit=off", "wal_writer_delay=10s")
	d, o := newServerDatabase(sqldb.PostgreSQL, pg, pg), sqldb.Options{Table: "public.locks"}
	db := d.openPool(t, "")
	db.SetMaxOpenConns(1)
	b := d.newBackend(t, db, o)
	must(t, b.Release(t.Context(), mustAcquire(t, b, "updated", "a")))
	for _, key := range []string{"updated", "inserted"} {
		mustExec(t, db, "CHECKPOINT")
		mustAcquire(t, b, key, "b")
		if countRows(t, db, "pg_settings WHERE name = 'synchronous_commit' AND setting = 'off'") != 1 {
			t.Error("the setting of the connection has changed")
		}
		pg.Kill()
		pg.Restart(t)
		db = d.openPool(t, "")
		b = d.newBackend(t, db, o)
		_, err := b.Acquire(t.Context(), newLease(key, "c"))
		wantError(t, err, backend.ErrHeld)
	}

	mustExec(t, db, "CREATE USER app", "GRANT ALL ON locks TO app", "REVOKE EXECUTE ON FUNCTION set_config FROM PUBLIC")
	d.wantLockAndListWork(t, strings.Replace(d.dsn, "postgres@", "app@", 1), o.Table)
}

// The backend must notice that synchronous_commit has been turned off, even if it writes without
// reading first.
func testSwitchToAsyncCommit(t *testing.T, d *database) {
	db := d.openPool(t, "")
	db.SetMaxOpenConns(1)
	b := d.newBackend(t, db, sqldb.Options{Table: uniqueName()})
	must(t, b.Check(t.Context()))
	mustExec(t, db, "SET synchronous_commit = off")
	absent := cas.Entry{Earliest: time.Now().Add(-time.Hour), Latest: time.Now().Add(time.Hour)}
	_, err := b.Store().(cas.EntrySwapper).SwapEntry(t.Context(), "k", absent, [][]byte{[]byte("{"), []byte("}")})
	wantError(t, err, cas.ErrConflict)
	_, err = b.Store().Get(t.Context(), "k")
	must(t, err)
	_, err = b.Store().(cas.EntrySwapper).SwapEntry(t.Context(), "k", absent, [][]byte{[]byte("{"), []byte("}")})
	must(t, err)
}

// After the database file is deleted, a holder must not keep renewing its lock in that file, which
// no other process can open any more.
func testDeletedFile(t *testing.T, d *database) {
	if runtime.GOOS == "windows" {
		t.Skip("an open file can't be deleted")
	}
	for _, rivalIsFirst := range []bool{true, false} {
		dsn := sqliteDSN(t)
		path, _, _ := strings.Cut(strings.TrimPrefix(dsn, "file:"), "?")
		holder, rival := d.newBackend(t, sqltest.Open(t, d.driver, dsn), sqldb.Options{}), d.newBackend(t, sqltest.Open(t, d.driver, dsn), sqldb.Options{})
		held := mustAcquire(t, holder, "k", "a")
		files, _ := filepath.Glob(path + "*")
		for _, file := range files {
			must(t, os.Remove(file))
		}
		if rivalIsFirst {
			mustAcquire(t, rival, "k", "b")
		}
		wantError(t, holder.Renew(t.Context(), held), backend.ErrLost)
		mustAcquire(t, rival, "k", "b")
		_, err := holder.Acquire(t.Context(), newLease("k", "c"))
		wantError(t, err, backend.ErrHeld)
	}
}
