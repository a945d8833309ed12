package doctor

import (
	"context"
	"crypto/rand"
	"errors"
	"time"
)

// ErrPooler is the error of a Database.Listen whose connection goes through a pooler.
var ErrPooler = errors.New("the connection goes through a pooler, so waiters poll")

func (d *sqlChecker) checkPostgres(ctx context.Context) {
	var standby, readOnly, fsync bool
	var commit, synchronous string
	err := d.DB.QueryRowContext(ctx, `SELECT pg_is_in_recovery(), current_setting('transaction_read_only')::bool,
		current_setting('fsync')::bool, current_setting('synchronous_commit'), current_setting('synchronous_standby_names')`,
	).Scan(&standby, &readOnly, &fsync, &commit, &synchronous)
	switch {
	case err != nil:
		d.add(Unknown, "does not tell its settings: %v", err)
		return
	case standby:
		d.addBlocking(Broken, "is a standby: name the primary, or all servers with commas between them")
		return
	case readOnly:
		d.addBlocking(Broken, "is read-only for this user: set default_transaction_read_only = off")
		return
	case !d.checkTable(ctx):
		return
	}
	var unlogged bool
	var schema string
	err = d.DB.QueryRowContext(ctx, "SELECT relpersistence <> 'p', relnamespace::regnamespace::text FROM pg_class WHERE oid = to_regclass($1)",
		d.quotedTable()).Scan(&unlogged, &schema)
	switch {
	case err != nil:
		d.add(Unknown, "does not say whether the table survives a crash: %v", err)
	case unlogged:
		d.add(AtRisk, "forgets all locks when it crashes: ALTER TABLE %s SET LOGGED", d.Table)
	case !fsync:
		d.add(AtRisk, "may forget locks when its machine crashes: set fsync = on")
	default:
		d.add(Healthy, "keeps its locks over a crash")
	}
	d.checkOtherTables(ctx, schema)
	d.checkStandbys(ctx, synchronous != "" && commit != "local")
	d.checkClock(ctx, "SELECT extract(epoch FROM clock_timestamp())::float8")
	d.checkNotifications(ctx)
}

// schemaOfOnlyTable returns the table's schema as an SQL identifier, or "" unless exactly one
// schema has such a table. The backend uses that table even if a dump has emptied search_path.
func (d *sqlChecker) schemaOfOnlyTable(ctx context.Context) (schema string) {
	// Ignore the error: the later statements on the table will report the problem.
	_ = d.DB.QueryRowContext(ctx, "SELECT min(relnamespace::regnamespace::text) FROM pg_class WHERE relname = $1 HAVING count(*) = 1",
		d.Table).Scan(&schema)
	return schema
}

// checkOtherTables looks for tables of the same name, which clients with another search_path would
// use.
func (d *sqlChecker) checkOtherTables(ctx context.Context, schema string) {
	var others string
	err := d.DB.QueryRowContext(ctx, `SELECT coalesce(string_agg(relnamespace::regnamespace::text, ', '), '') FROM pg_class
		WHERE relname = $1 AND relkind = 'r' AND oid <> to_regclass($2)`, d.Table, d.quotedTable()).Scan(&others)
	if err == nil && others != "" {
		d.add(AtRisk, "has a table %s in the schema %s, which this user finds, and also in %s: give all hosts ?table=%[2]s.%[1]s",
			d.Table, schema, others)
	}
}

// checkStandbys checks whether a failover can lose locks, and whether the backend would notice one.
// It counts the rows of pg_stat_replication to find standbys, which needs no special privilege.
func (d *sqlChecker) checkStandbys(ctx context.Context, waits bool) {
	unguarded := d.exec(ctx, "SELECT pg_walfile_name(pg_current_wal_lsn()), pg_postmaster_start_time(), timeline_id FROM pg_control_checkpoint()")
	if unguarded != nil {
		d.add(Unknown, "is not guarded, since it does not tell its timeline (%v): new locks don't pause after a failover, which therefore must lose no commit", driverError(unguarded))
	}
	var n int
	switch err := d.DB.QueryRowContext(ctx, "SELECT count(*) FROM pg_stat_replication").Scan(&n); {
	case err != nil:
		d.add(Unknown, "does not say whether it has standbys: %v", err)
	case waits:
		d.add(Healthy, "keeps its locks over a failover to a synchronous standby")
	case n > 0 && unguarded == nil:
		d.add(Healthy, "pauses new locks for their TTL, at most 30 s, after a failover, since it does not wait for its standbys; longer and parked locks can still be lost")
	case n > 0:
		d.add(AtRisk, "does not wait for its standbys, so a failover can lose a lock: set synchronous_standby_names and synchronous_commit = on")
	}
}

// checkNotifications checks that the server can wake waiters.
func (d *sqlChecker) checkNotifications(ctx context.Context) {
	const channel = "dmutex_doctor"
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	test, heard := rand.Text(), false
	ended := make(chan error)
	go func() {
		ended <- d.Listen(ctx, channel, func(payload string) {
			if payload == test {
				heard = true
				cancel()
			}
		})
	}()
	for {
		select {
		// Notify repeatedly, since the listener may miss the first notifications.
		case <-time.After(20 * time.Millisecond):
			_ = d.exec(ctx, "SELECT pg_notify($1, $2)", channel, test)
		case err := <-ended:
			switch {
			case heard:
				d.add(Healthy, "wakes waiters by LISTEN")
			case errors.Is(err, ErrPooler):
				d.add(Healthy, "is behind a pooler, so waiters poll, and get a lock up to 100 ms late")
			default:
				d.add(Healthy, "does not wake waiters by LISTEN (%v), so they poll, and get a lock up to 100 ms late", err)
			}
			d.findings[len(d.findings)-1].loggedByBackend = !heard
			return
		}
	}
}
