package sql_test

import (
	"context"
	"database/sql"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/cas"
	"github.com/distmutex/distmutex/backend/sqldb"
	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/test/internal/sqltest"
)

// copyToStandby copies the data of an idle server. The returned function kills the server, and
// starts that copy as a standby at the same address.
func copyToStandby(t *testing.T, pg *sqltest.Server) (replace func()) {
	db := pg.Open(t)
	var data string
	must(t, db.QueryRow("SHOW data_directory").Scan(&data))
	mustExec(t, db, "CHECKPOINT")
	standby := data + uniqueName()
	must(t, exec.Command("cp", "-a", data, standby).Run())
	must(t, os.WriteFile(filepath.Join(standby, "standby.signal"), nil, 0o644))
	return func() {
		pg.Kill()
		must(t, os.Rename(data, data+uniqueName()))
		must(t, os.Rename(standby, data))
		pg.Restart(t)
	}
}

// wantPause checks that Acquire of want, whose TTL is an hour, has to wait for at most 30 s. It
// repeats calls that fail on the connections to the former server.
func wantPause(t *testing.T, b *cas.Backend, want backend.Lease) {
	t.Helper()
	eventually(t, "a pause of "+want.Key, func() bool {
		_, err := b.Acquire(t.Context(), want)
		wantError(t, err, backend.ErrUnavailable)
		left := backend.UnavailableFor(err)
		if left > 0 && (left < 5*time.Second || left > 30*time.Second+backend.Drift(30*time.Second)) {
			t.Fatalf("got a pause of %v, want the rest of 30 s", left)
		}
		return left > 0
	})
}

func newReaderLease(key, owner string) backend.Lease {
	l := newLease(key, owner)
	l.Reader = true
	return l
}

func TestNewLeasesPauseAfterAFailover(t *testing.T) {
	effort.Full(t, "failovers of PostgreSQL")
	t.Parallel()
	pg := sqltest.PostgreSQL(t, "autovacuum=off")
	if err := pg.FixedClock(); err != nil {
		t.Skip("not checked:", err)
	}
	pooler := sqltest.PgBouncer(t, pg, "ignore_startup_parameters = extra_float_digits")
	d, ctx := newServerDatabase(sqldb.PostgreSQL, pg, pg), t.Context()
	open := func(db *sql.DB, table string) *cas.Backend {
		b := d.newBackend(t, db, sqldb.Options{Table: "public." + table})
		must(t, b.Release(ctx, mustAcquire(t, b, uniqueName(), "a")))
		return b
	}
	newProcess := func(table string) *cas.Backend { return d.newBackend(t, pg.Open(t), sqldb.Options{Table: table}) }
	pooled := open(pooler.Open(t), "locks")
	pooler.UsePq()
	holder, rivals := open(pg.Open(t), "locks"), []*cas.Backend{open(pg.Open(t), "locks"), pooled, open(pooler.Open(t), "locks")}
	withoutRow := open(pg.Open(t), "emptied")
	open(pg.Open(t), "idle")
	mustExec(t, pg.Open(t), "DELETE FROM emptied")
	kept := mustAcquire(t, holder, "kept", "holder")
	given := mustAcquire(t, holder, "given", "holder")
	shared, err := holder.Acquire(ctx, newReaderLease("shared", "holder"))
	must(t, err)
	replace := copyToStandby(t, pg)
	mustAcquire(t, holder, "lost", "holder")
	replace()

	// A standby refuses to name its timeline, which must not turn the guard off.
	early := newProcess("locks")
	_, _, err = early.Store().(interface {
		ForNewLease(context.Context) (cas.Store, time.Time, error)
	}).ForNewLease(ctx)
	wantError(t, err, backend.ErrUnavailable)
	mustExec(t, pg.Open(t), "SELECT pg_promote()")

	for _, b := range append(rivals, early, newProcess("locks")) {
		wantPause(t, b, newLease("lost", "rival"))
		wantPause(t, b, newReaderLease("shared", "rival"))
		_, err = b.Acquire(ctx, newLease("kept", "rival"))
		wantError(t, err, backend.ErrHeld)
		_, err = b.Wait(ctx, newLease("lost", "rival"))
		wantError(t, err, backend.ErrUnavailable)
	}
	wantPause(t, withoutRow, newLease("k", "rival"))
	mustAcquire(t, newProcess("new_table"), "k", "a")

	wantPause(t, holder, newLease("another", "holder"))
	for _, l := range []backend.Lease{kept, shared} {
		_, err = holder.Acquire(ctx, l)
		must(t, err)
		must(t, holder.Renew(ctx, l))
		must(t, holder.Release(ctx, l))
	}
	_, err = early.Transfer(ctx, given, newLease("given", "taker"))
	must(t, err)
	short := backend.Lease{Key: "short", Owner: "a", TTL: time.Second}
	eventually(t, "the pause of a short TTL ends", func() bool {
		_, err := holder.Acquire(ctx, short)
		return err == nil
	})

	// Two hours later, a process finds either the time of the first sight or that of a checkpoint.
	mustExec(t, pg.Open(t), "CHECKPOINT")
	pg.MoveClock(t, 2*time.Hour)
	mustAcquire(t, newProcess("idle"), "k", "a")
	mustExec(t, pg.Open(t), "CHECKPOINT")
	mustAcquire(t, newProcess("locks"), "lost", "a")

	// If the clock goes back, the pause is no longer than usual.
	pg.MoveClock(t, -24*time.Hour)
	wantPause(t, newProcess("locks"), newLease("k", "a"))
}

func TestRestartOfPostgreSQLCausesNoPause(t *testing.T) {
	effort.Full(t, "a restart of PostgreSQL")
	t.Parallel()
	pg := sqltest.PostgreSQL(t)
	b := newServerDatabase(sqldb.PostgreSQL, pg, pg).newBackend(t, pg.Open(t), sqldb.Options{})
	mustAcquire(t, b, "before", "a")
	pg.Kill()
	pg.Restart(t)
	eventually(t, "the pool has a new connection", func() bool {
		_, err := b.Inspect(t.Context(), "before")
		return err == nil
	})
	mustAcquire(t, b, "after", "a")
}

// The rows have the format of commit de2bd398, and the server is on its first timeline.
func testStoredTimeline(t *testing.T, d *database) {
	db := d.openPool(t, "")
	for row, pauses := range map[string]bool{
		"'timeline1.00000001', '0'":                false,
		"'timeline1.00000001', '1700000000000000'": false,
		"'timeline1.00000001', '4000000000000000'": true,
		"'timeline1.0000000A', '0'":                true,  // as after pg_upgrade
		"'', ''":                                   false, // as an earlier dmutex doctor may leave it
	} {
		o := sqldb.Options{Table: uniqueName()}
		mustExec(t, db, "CREATE TABLE "+o.Table+" (name bytea PRIMARY KEY, version text NOT NULL, record text NOT NULL)",
			fmt.Sprintf("INSERT INTO %s VALUES ('', %s)", o.Table, row))
		b := d.newBackend(t, db, o)
		if pauses {
			wantPause(t, b, newLease("k", "a"))
		} else {
			mustAcquire(t, b, "k", "a")
		}
		if n := countRows(t, db, o.Table+" WHERE name = '' AND version = 'timeline1.00000001'"); n != 1 {
			t.Errorf("after the row %s, %d rows name the present timeline, want 1", row, n)
		}
	}
}

func testServerThatHidesItsTimeline(t *testing.T, d *database) {
	admin, o := d.openPool(t, ""), sqldb.Options{Table: uniqueName()}
	must(t, d.newBackend(t, admin, o).Check(t.Context()))
	mustExec(t, admin, "CREATE USER no_timeline", "GRANT SELECT, INSERT, UPDATE, DELETE ON "+o.Table+" TO no_timeline")
	for _, function := range []string{"pg_current_wal_lsn()", "pg_control_checkpoint()"} {
		mustExec(t, admin, "REVOKE EXECUTE ON FUNCTION "+function+" FROM PUBLIC")
		b := d.newBackend(t, d.openPool(t, "&user=no_timeline"), o)
		mustAcquire(t, b, uniqueName(), "a")
		mustExec(t, admin, "GRANT EXECUTE ON FUNCTION "+function+" TO PUBLIC")
		mustAcquire(t, b, uniqueName(), "a")
	}
	if n := countRows(t, admin, o.Table+" WHERE name = ''"); n != 0 {
		t.Error("a timeline was stored, so the second lock has asked again")
	}
}
