package sql_test

import (
	"errors"
	"slices"
	"sync"
	"testing"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/sqldb"
	"github.com/distmutex/distmutex/test/internal/sqltest"
)

// Each of two users owns a schema of its name, to which the default search_path leads.
func TestUsersOfPostgreSQLGetNoSecondTable(t *testing.T) {
	t.Parallel()
	pg := sqltest.PostgreSQL(t)
	d, admin := newServerDatabase(sqldb.PostgreSQL, pg, pg), pg.Open(t)
	mustExec(t, admin, "CREATE USER ann; CREATE SCHEMA AUTHORIZATION ann; CREATE USER bob; CREATE SCHEMA AUTHORIZATION bob",
		"ALTER DATABASE postgres SET default_transaction_isolation = 'repeatable read'")
	tryAs := func(driver, user, params, table string) func() error {
		db := sqltest.Open(t, driver, "postgres://"+user+"@"+pg.Addr+"/postgres?sslmode=disable"+params)
		b := d.newBackend(t, db, sqldb.Options{Table: table})
		return func() error {
			_, err := b.Acquire(t.Context(), newLease("k", uniqueName()))
			return err
		}
	}

	for _, driver := range []string{"pgx", "postgres"} {
		table := uniqueName()
		must(t, tryAs(driver, "ann", "", table)())
		err := tryAs(driver, "bob", "", table)()
		wantError(t, err, sqldb.ErrSearchPath)
		wantPermanentError(t, err, "in the schema ann, and a second table")
		mustExec(t, admin, "GRANT USAGE ON SCHEMA ann TO bob; GRANT ALL ON ann."+table+" TO bob")
		wantError(t, tryAs(driver, "bob", "", "ann."+table)(), backend.ErrHeld)
		must(t, tryAs(driver, "bob", "&search_path=bob", table)()) // a tenant
		mustExec(t, admin, "REVOKE USAGE ON SCHEMA ann FROM bob")

		// Hold both users up until each has found no table and sent its CREATE.
		table = uniqueName()
		gate, err := admin.BeginTx(t.Context(), nil)
		must(t, err)
		_, err = gate.Exec("CREATE TABLE ann." + table + " (); CREATE TABLE bob." + table + " ()")
		must(t, err)
		var errs [2]error
		var both sync.WaitGroup
		for i, user := range []string{"ann", "bob"} {
			try := tryAs(driver, user, "", table)
			both.Go(func() { errs[i] = try() })
		}
		eventually(t, "both wait", func() bool { return countRows(t, admin, "pg_locks WHERE NOT granted") == 2 })
		must(t, gate.Rollback())
		both.Wait()
		if !slices.Contains(errs[:], nil) || !errors.Is(errors.Join(errs[:]...), sqldb.ErrSearchPath) {
			t.Errorf("%s: got %v, want one lock and one ErrSearchPath", driver, errs)
		}
		if n := countRows(t, admin, "pg_tables WHERE tablename = '"+table+"'"); n != 1 {
			t.Errorf("%s: got %d tables, want 1", driver, n)
		}
	}

	table := uniqueName()
	mustExec(t, admin, `ALTER DATABASE postgres SET search_path = "$user"`)
	must(t, tryAs("pgx", "ann", "", table)())
	wantError(t, tryAs("pgx", "bob", "", table)(), sqldb.ErrSearchPath)
	mustExec(t, admin, "ALTER ROLE bob SET search_path = bob")
	must(t, tryAs("pgx", "bob", "", table)())
}

func TestFirstUserOfAHardenedPostgreSQLCreatesTheTable(t *testing.T) {
	t.Parallel()
	pg := sqltest.PostgreSQL(t)
	d, admin := newServerDatabase(sqldb.PostgreSQL, pg, pg), pg.Open(t)
	mustExec(t, admin, "CREATE USER app; GRANT ALL ON SCHEMA public TO app; CREATE SCHEMA monitoring")
	for _, revoked := range []string{"USAGE ON LANGUAGE plpgsql", "EXECUTE ON FUNCTION pg_advisory_xact_lock(bigint)"} {
		table := uniqueName()
		mustExec(t, admin, "REVOKE "+revoked+" FROM PUBLIC", "CREATE VIEW monitoring."+table+" AS SELECT 1")
		db := sqltest.Open(t, "pgx", "postgres://app@"+pg.Addr+"/postgres?sslmode=disable")
		mustAcquire(t, d.newBackend(t, db, sqldb.Options{Table: table}), "k", "a")
	}
}
