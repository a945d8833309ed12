package sql_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/cas"
	"github.com/distmutex/distmutex/backend/sqldb"
	"github.com/distmutex/distmutex/mutex"
	"github.com/distmutex/distmutex/test/internal/sqltest"
)

// Several clients try to lock at the same time, before the table exists. One client must get the
// lock, and all others must get ErrHeld.
func testFirstUse(t *testing.T, d *database) {
	for range 3 {
		table, dsn := uniqueName(), d.dsn
		if d.server == nil {
			dsn = sqliteDSN(t) // on SQLite, the database file does not exist yet either
		}
		errs := make([]error, 6)
		var wg sync.WaitGroup
		start := make(chan struct{})
		for i := range errs {
			db := sqltest.Open(t, d.driver, dsn)
			if d.server != nil {
				must(t, db.Ping())
			}
			b := d.newBackend(t, db, sqldb.Options{Table: table})
			wg.Go(func() {
				<-start
				_, errs[i] = b.Acquire(t.Context(), newLease("k", fmt.Sprint(i)))
			})
		}
		close(start)
		wg.Wait()
		winner := slices.Index(errs, nil)
		if winner < 0 {
			t.Fatalf("nobody got the lock: %v", errs)
		}
		for _, err := range slices.Delete(errs, winner, winner+1) {
			wantError(t, err, backend.ErrHeld)
		}
	}

	db, table := d.openPool(t, ""), uniqueName()
	b := d.newBackend(t, db, sqldb.Options{Table: table, NoCreate: true})
	_, err := b.List(t.Context(), "")
	wantError(t, err, sqldb.ErrNoTable)
	wantPermanentError(t, b.Check(t.Context()), "sqldb.Schema")
	schema, err := sqldb.Schema(d.dialect, table)
	must(t, err)
	mustExec(t, db, schema)
	mustAcquire(t, b, "k", "a")
}

func testBadRows(t *testing.T, d *database) {
	db, table := d.openPool(t, ""), uniqueName()
	b := d.newBackend(t, db, sqldb.Options{Table: table})
	mustAcquire(t, b, "k", "a")
	for _, change := range []string{"record = 'text'", "record = '" + strings.Repeat("x", 20000) + "'", `record = '{"format":2}'`, "version = ''"} {
		mustExec(t, db, "UPDATE "+table+" SET "+change+" WHERE length(name) > 0")
		_, err := b.Acquire(t.Context(), newLease("k", "b"))
		wantError(t, err, cas.ErrBadRecord)
		wantError(t, b.Release(t.Context(), newLease("k", "a")), cas.ErrBadRecord)
		if n := countRows(t, db, table+" WHERE "+change); n != 2 {
			t.Errorf("a row with %.30s was overwritten", change)
		}
	}
}

// Clients contend under each default isolation level, and none sees an error.
func testIsolation(t *testing.T, d *database) {
	variants := map[sqldb.Dialect][]string{
		sqldb.PostgreSQL: {"&default_transaction_isolation=repeatable%20read", "&default_transaction_isolation=serializable"},
		sqldb.MySQL: {
			"&transaction_isolation='READ-UNCOMMITTED'&clientFoundRows=true", "&transaction_isolation='READ-COMMITTED'&charset=latin1",
			"&transaction_isolation='SERIALIZABLE'&interpolateParams=false&parseTime=true&sql_mode='ANSI'&time_zone='-09:00'",
		},
		sqldb.SQLite: {"", "&_pragma=busy_timeout(1000)"},
	}[d.dialect]
	// A pooler does not forward the DSN's settings, so start a server that has the isolation level
	// as its default.
	if d.server != d.primary {
		pg := sqltest.PostgreSQL(t, "default_transaction_isolation=serializable")
		d, variants = newServerDatabase(d.dialect, sqltest.PgBouncer(t, pg), pg), []string{""}
	}
	for _, params := range variants {
		if strings.HasPrefix(d.version, "MariaDB 10.") {
			params = strings.Replace(params, "transaction_isolation", "tx_isolation", 1)
		}
		table := uniqueName()
		var inside atomic.Int32
		var wg sync.WaitGroup
		for i := range 4 {
			s := newSession(t, d.newBackend(t, d.openPool(t, params), sqldb.Options{Table: table}), &mutex.Options{TTL: waitLimit, Patience: -1})
			wg.Go(func() {
				for n := range 10 {
					key := []string{"shared", fmt.Sprint("own ", i)}[n%2]
					err := s.Mutex(key).Do(t.Context(), func(context.Context) error {
						if key == "shared" {
							defer inside.Add(-1)
							if inside.Add(1) != 1 {
								t.Errorf("%s: two hold the lock", params)
							}
						}
						_, err := s.Inspect(t.Context(), key)
						return err
					})
					if err != nil {
						t.Errorf("%s: %v", params, err)
					}
				}
			})
		}
		wg.Wait()
	}
}

func testClose(t *testing.T, d *database) {
	db := d.openPool(t, "")
	b := d.newBackend(t, db, sqldb.Options{Table: uniqueName()})
	mustAcquire(t, b, "k", "a")
	waited := make(chan error)
	go func() {
		_, err := b.Wait(t.Context(), newLease("k", "b"))
		if err == nil { // Wait has returned a hint, which keeps the waiter's place
			_, err = b.Acquire(t.Context(), newLease("k", "b"))
		}
		waited <- err
	}()
	awaitWaiters(t, b, "k", 1)
	must(t, b.Close(t.Context()))
	wantPermanentError(t, <-waited, "closed")
	must(t, db.Ping())
}

// Another client can see the number of readers, since that number is stored in the row.
func testInspectCountsReaders(t *testing.T, d *database) {
	db, o := d.openPool(t, ""), sqldb.Options{Table: uniqueName()}
	b, observer, ctx := d.newBackend(t, db, o), d.newBackend(t, db, o), t.Context()
	expect := func(held bool, readers int) {
		t.Helper()
		if seen, err := observer.Inspect(ctx, "k"); err != nil || seen.Held != held || seen.Readers != readers {
			t.Fatalf("Inspect: %+v, %v; want Held %v with %d readers", seen, err, held, readers)
		}
	}
	// Lock and unlock once, so that the first reader's Acquire writes the row without reading it
	// first.
	must(t, b.Release(ctx, mustAcquire(t, b, "k", "writer")))
	var readers []backend.Lease
	for _, owner := range []string{"a", "b", "c"} {
		want := newLease("k", owner)
		want.Reader = true
		held, err := b.Acquire(ctx, want)
		must(t, err)
		readers = append(readers, held)
		expect(true, len(readers))
	}
	if all, err := observer.List(ctx, ""); err != nil || len(all) != 1 || all[0].Readers != len(readers) {
		t.Errorf("List: %+v, %v; want one key with %d readers", all, err, len(readers))
	}
	for i, held := range readers {
		must(t, b.Release(ctx, held))
		rest := len(readers) - 1 - i
		expect(rest > 0, rest)
	}
	mustAcquire(t, b, "k", "writer")
	expect(true, 0)
}
