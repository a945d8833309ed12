package sql_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"slices"
	"strings"
	"testing"

	"github.com/go-sql-driver/mysql"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/sqldb"
	"github.com/distmutex/distmutex/test/internal/sqltest"
)

// testAbandonedStatements blocks the statements of two processes with a database lock, and then
// cancels one process's call. The cancelled call's statement must end on the server, while the
// other process's statement keeps waiting.
func testAbandonedStatements(t *testing.T, d *database) {
	const lockRows = "UPDATE {table} SET version = version"
	if d.dialect == sqldb.PostgreSQL {
		checkAbandonedStatement(t, d, lockRows, sqlOpener(t, d.driver, d.dsn))
		return
	}
	mustExec(t, d.openPool(t, ""), "CREATE USER modest@localhost", "GRANT SELECT, INSERT, UPDATE, DELETE ON app.* TO modest@localhost")
	dsn := strings.Replace(d.dsn, "root@", "modest@", 1) + "&innodb_lock_wait_timeout=3600"
	for name, c := range map[string]struct{ obstacle, params string }{
		"row":               {lockRows, ""},
		"row, prepared":     {lockRows, "&interpolateParams=false"},
		"dump":              {"LOCK TABLES {table} READ LOCAL", ""},
		"restore, prepared": {"LOCK TABLES {table} WRITE", "&interpolateParams=false"},
	} {
		t.Run(name, func(t *testing.T) { checkAbandonedStatement(t, d, c.obstacle, sqlOpener(t, d.driver, dsn+c.params)) })
	}
	for name, comment := range map[string]string{
		"behind a comment":      "/*service='shop'*/ ",
		"behind a long comment": "/*trace='" + strings.Repeat("0", 200) + "'*/ ",
	} {
		t.Run(name, func(t *testing.T) { checkAbandonedStatement(t, d, lockRows, commentingOpener(t, dsn, comment)) })
	}
}

func sqlOpener(t *testing.T, driver, dsn string) func() *sql.DB {
	return func() *sql.DB { return sqltest.Open(t, driver, dsn) }
}

// commentingOpener returns a function that opens pools whose driver puts a comment before each
// statement, as the drivers of monitoring tools do.
func commentingOpener(t *testing.T, dsn, comment string) func() *sql.DB {
	connector, err := mysql.MySQLDriver{}.OpenConnector(dsn)
	must(t, err)
	return func() *sql.DB {
		db := sql.OpenDB(commentingConnector{connector, comment})
		t.Cleanup(func() { db.Close() })
		return db
	}
}

type commentingConnector struct {
	driver.Connector
	comment string
}

func (c commentingConnector) Connect(ctx context.Context) (driver.Conn, error) {
	conn, err := c.Connector.Connect(ctx)
	if err != nil {
		return nil, err
	}
	return commentingConn{conn, c.comment}, nil
}

type commentingConn struct {
	driver.Conn
	comment string
}

func (c commentingConn) ExecContext(ctx context.Context, text string, args []driver.NamedValue) (driver.Result, error) {
	return c.Conn.(driver.ExecerContext).ExecContext(ctx, c.comment+text, args)
}

func (c commentingConn) QueryContext(ctx context.Context, text string, args []driver.NamedValue) (driver.Rows, error) {
	return c.Conn.(driver.QueryerContext).QueryContext(ctx, c.comment+text, args)
}

func checkAbandonedStatement(t *testing.T, d *database, blockingSQL string, open func() *sql.DB) {
	const key = "\xff\xfe is no UTF-8"
	options := sqldb.Options{Table: uniqueName(), Retain: -1, Report: func(err error) { t.Error(err) }}
	admin := d.primary.Open(t)
	// Keep no idle connections, so that a connection is closed after use. Only that releases the
	// locks taken by LOCK TABLES.
	admin.SetMaxIdleConns(0)
	must(t, d.newBackend(t, d.openPool(t, ""), options).Check(t.Context()))
	newProcess := func() backend.Backend {
		db := open()
		db.SetMaxOpenConns(1)
		return d.newBackend(t, db, options)
	}
	impatient := newProcess()
	patient := newProcess()
	first := mustAcquire(t, impatient, key, "impatient")
	second := mustAcquire(t, patient, "other", "patient")

	tx, err := admin.Begin()
	must(t, err)
	defer tx.Rollback()
	_, err = tx.Exec(strings.ReplaceAll(blockingSQL, "{table}", options.Table))
	must(t, err)
	monitor := d.primary.Open(t)

	ctx, giveUp := context.WithCancel(t.Context())
	defer giveUp()
	renewed := make(chan error, 2)
	go func() { renewed <- impatient.Renew(ctx, first) }()
	go func() { renewed <- patient.Renew(t.Context(), second) }()
	eventually(t, "both statements wait", func() bool { return d.countWaiting(t, monitor) == 2 })
	giveUp()
	wantError(t, <-renewed, context.Canceled)
	eventually(t, "one statement has ended", func() bool { return d.countWaiting(t, monitor) == 1 })

	must(t, tx.Rollback())
	must(t, <-renewed)
	must(t, impatient.Renew(t.Context(), first))
}

// countWaiting returns the number of statements that wait for a row or a table.
func (d *database) countWaiting(t *testing.T, db *sql.DB) (n int) {
	t.Helper()
	if d.dialect == sqldb.PostgreSQL {
		return countRows(t, db, "pg_stat_activity WHERE wait_event_type = 'Lock'")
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
