package sql_test

import (
	"context"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/sqldb"
	"github.com/distmutex/distmutex/mutex"
)

func testClosedDB(t *testing.T, d *database) {
	db := d.openPool(t, "")
	checkSessionClosesAfterClient(t, d.newBackend(t, db, sqldb.Options{Table: uniqueName(), Retain: -1}), func() { must(t, db.Close()) })
}

// testClosedPgxPool closes the pgx pool that underlies a *sql.DB, but leaves the *sql.DB open.
func testClosedPgxPool(t *testing.T, d *database) {
	pool, err := pgxpool.New(t.Context(), d.dsn)
	must(t, err)
	db := stdlib.OpenDBFromPool(pool)
	defer db.Close()
	checkSessionClosesAfterClient(t, d.newBackend(t, db, sqldb.Options{Table: uniqueName(), Retain: -1}), pool.Close)
}

// checkSessionClosesAfterClient closes the database client during a hold, and then closes the
// session. Session.Close must not wait for the hold's term to end. The term is so long that Close's
// context would expire during such a wait.
func checkSessionClosesAfterClient(t *testing.T, b backend.Backend, closeClient func()) {
	var reported error
	s, err := mutex.NewSession(b, &mutex.Options{TTL: 5 * time.Minute, Report: func(_ string, err error) { reported = err }})
	must(t, err)
	must(t, s.Mutex("k").Do(t.Context(), func(context.Context) error { closeClient(); return nil }))
	wantError(t, reported, backend.ErrClientClosed)
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	wantError(t, s.Close(ctx), backend.ErrClientClosed)
	must(t, ctx.Err())
}
