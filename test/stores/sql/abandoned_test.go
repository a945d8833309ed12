package sql_test

import (
	"context"
	"database/sql"
	"slices"
	"strings"
	"testing"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/sqldb"
	"github.com/distmutex/distmutex/test/internal/sqltest"
)

// testAbandonedStatements gives up a statement that waits for another client. It has to end on the server,
// while the same statement of another process goes on.
func testAbandonedStatements(t *testing.T, d *database) {
	const lockRows = "UPDATE {table} SET version = version"
	if d.dialect == sqldb.PostgreSQL {
		abandonBehind(t, d, lockRows, d.dsn)
		return
	}
	execute(t, d.open(t, ""), "CREATE USER modest@localhost", "GRANT SELECT, INSERT, UPDATE, DELETE ON app.* TO modest@localhost")
	dsn := strings.Replace(d.dsn, "root@", "modest@", 1) + "&innodb_lock_wait_timeout=3600"
	for name, c := range map[string]struct{ obstacle, params string }{
		"row":               {lockRows, ""},
		"row, prepared":     {lockRows, "&interpolateParams=false"},
		"dump":              {"LOCK TABLES {table} READ LOCAL", ""},
		"restore, prepared": {"LOCK TABLES {table} WRITE", "&interpolateParams=false"},
	} {
		t.Run(name, func(t *testing.T) { abandonBehind(t, d, c.obstacle, dsn+c.params) })
	}
}

func abandonBehind(t *testing.T, d *database, obstacle, dsn string) {
	const key = "\xff\xfe is no UTF-8"
	options := sqldb.Options{Table: newTable(), Retain: -1, Report: func(err error) { t.Error(err) }}
	admin := d.primary.Open(t)
	admin.SetMaxIdleConns(0) // only the end of its connection undoes LOCK TABLES
	must(t, d.backend(t, d.open(t, ""), options).Check(t.Context()))
	newProcess := func() backend.Backend {
		db := sqltest.Open(t, d.driver, dsn)
		db.SetMaxOpenConns(1)
		return d.backend(t, db, options)
	}
	impatient := newProcess()
	patient := newProcess()
	first := acquire(t, impatient, key, "impatient")
	second := acquire(t, patient, "other", "patient")

	tx, err := admin.Begin()
	must(t, err)
	defer tx.Rollback()
	_, err = tx.Exec(strings.ReplaceAll(obstacle, "{table}", options.Table))
	must(t, err)
	monitor := d.primary.Open(t)

	ctx, giveUp := context.WithCancel(t.Context())
	defer giveUp()
	renewed := make(chan error, 2)
	go func() { renewed <- impatient.Renew(ctx, first) }()
	go func() { renewed <- patient.Renew(t.Context(), second) }()
	eventually(t, "both statements wait", func() bool { return d.countWaiting(t, monitor) == 2 })
	giveUp()
	is(t, <-renewed, context.Canceled)
	eventually(t, "one statement has ended", func() bool { return d.countWaiting(t, monitor) == 1 })

	must(t, tx.Rollback())
	must(t, <-renewed)
	must(t, impatient.Renew(t.Context(), first))
}

// countWaiting returns the number of statements that wait for a row or a table.
func (d *database) countWaiting(t *testing.T, db *sql.DB) (n int) {
	t.Helper()
	if d.dialect == sqldb.PostgreSQL {
		return count(t, db, "pg_stat_activity WHERE wait_event_type = 'Lock'")
	}
	rows, err := db.Query("SHOW PROCESSLIST")
	must(t, err)
	defer rows.Close()
	columns, err := rows.Columns()
	must(t, err)
	var state sql.NullString
	targets := slices.Repeat([]any{new(any)}, len(columns))
	targets[slices.Index(columns, "State")] = &state
	for rows.Next() {
		must(t, rows.Scan(targets...))
		if strings.EqualFold(state.String, "updating") || strings.HasPrefix(state.String, "Waiting for table") {
			n++
		}
	}
	must(t, rows.Err())
	return n
}
