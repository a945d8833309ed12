package doctor

import (
	"context"
	"database/sql"
	"errors"
	"strings"
	"time"

	"github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5/pgconn"
	"modernc.org/sqlite"

	"github.com/distmutex/distmutex/backend/sqldb"
	"github.com/distmutex/distmutex/cmd/dmutex/internal/filelock"
	"github.com/distmutex/distmutex/internal/sleep"
)

// Database is an SQL database with a table of locks.
type Database struct {
	DB      *sql.DB
	Dialect sqldb.Dialect
	Name    string
	Table   string                      // a name that sqldb.Schema accepts
	Listen  sqldb.ListenFunc            // only for PostgreSQL
	Check   func(context.Context) error // the backend's Check, which creates a missing table
}

// SQL checks a database. It creates a missing table, as the first lock would.
func SQL(ctx context.Context, db Database) []Finding {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	d := &sqlChecker{serverFindings: serverFindings{name: db.Name}, Database: db}
	if err := d.measureLatency(ctx, maxHealthyLatency, func(ctx context.Context) error { return d.exec(ctx, "SELECT 1") }); err != nil {
		d.addUnusable(err)
		return d.findings
	}
	switch d.Dialect {
	case sqldb.PostgreSQL:
		d.checkPostgres(ctx)
	case sqldb.MySQL:
		d.checkMySQL(ctx)
	case sqldb.SQLite:
		d.checkSQLite(ctx)
	}
	return d.findings
}

type sqlChecker struct {
	serverFindings
	Database
	schema string // an SQL identifier; empty if the table's name alone finds the table
}

// exec runs a statement, and retries for as long as SQLite reports that another process is writing
// to the file.
func (d *sqlChecker) exec(ctx context.Context, statement string, args ...any) error {
	for {
		_, err := d.DB.ExecContext(ctx, statement, args...)
		const busy = 5 // SQLITE_BUSY; a result's low byte is its primary code
		if e, ok := errors.AsType[*sqlite.Error](err); !ok || e.Code()&0xff != busy {
			return err
		}
		if !sleep.For(ctx, 5*time.Millisecond) {
			return err
		}
	}
}

// quotedTable returns the table's name for a statement.
func (d *sqlChecker) quotedTable() string {
	quote := `"`
	if d.Dialect == sqldb.MySQL {
		quote = "`"
	}
	table := quote + strings.Replace(d.Table, ".", quote+"."+quote, 1) + quote
	if d.schema != "" {
		return d.schema + "." + table
	}
	return table
}

// emptySelect returns a statement that reads no row of the table.
func (d *sqlChecker) emptySelect() string {
	return "SELECT name, version, record FROM " + d.quotedTable() + " WHERE 1 = 0"
}

// findTable finds the table as a lock would, and creates it if it is missing. It reports whether
// there is one.
func (d *sqlChecker) findTable(ctx context.Context) bool {
	if !isMissingTable(d.exec(ctx, d.emptySelect())) {
		return true
	}
	// Let the backend create the table. It knows the right schema, and refuses if a second table
	// would give clients separate sets of locks.
	switch err := d.Check(ctx); {
	case errors.Is(err, sqldb.ErrSearchPath) && errors.Is(err, sqldb.ErrNoTable):
		create, _ := sqldb.Schema(d.Dialect, "public."+d.Table)
		d.addBlocking(Broken, "shows no table %s, since search_path names no schema that this user may use: write ?table=schema.name in the URL, "+
			"and GRANT USAGE on that schema. Only if no other client has a table yet, create it there, as in %s", d.Table, create)
		return false
	case errors.Is(err, sqldb.ErrSearchPath):
		d.addBlocking(Broken, "%v", err)
		return false
	case err != nil && d.exec(ctx, d.emptySelect()) != nil:
		create, _ := sqldb.Schema(d.Dialect, d.Table)
		d.addBlocking(Broken, "has no table %s, and can't create it (%v): run %s", d.Table, driverError(err), create)
		return false
	}
	if d.Dialect == sqldb.PostgreSQL {
		d.schema = d.schemaOfOnlyTable(ctx)
	}
	return true
}

// checkTable checks the table and the rights on it, with statements that match no row. It reports
// whether locks can use the table.
func (d *sqlChecker) checkTable(ctx context.Context) bool {
	if !d.findTable(ctx) {
		return false
	}
	table := d.quotedTable()
	read := d.emptySelect()
	// noRow matches no row, since no name is less than the empty one. It tests the key column
	// because MySQL's sql_safe_updates requires that.
	const noRow = " WHERE name < ''"
	var denied []string
	for _, statement := range []string{
		read,
		"INSERT INTO " + table + " (name, version, record) " + read,
		"UPDATE " + table + " SET version = '', record = ''" + noRow,
		"DELETE FROM " + table + noRow,
	} {
		right, _, _ := strings.Cut(statement, " ")
		if err := d.exec(ctx, statement); isDenied(err) {
			denied = append(denied, right)
		} else if err != nil {
			d.addBlocking(Broken, "has a table %s that locks can't use: %v", d.Table, err)
			return false
		}
	}
	switch rights := strings.Join(denied, ", "); rights {
	case "":
	case "DELETE":
		d.add(AtRisk, "keeps the rows of unused locks for ever: GRANT DELETE ON %s to this user", d.Table)
	default:
		d.addBlocking(Broken, "does not let this user use the table, if it exists: GRANT %s ON %s", rights, d.Table)
		return false
	}
	return true
}

// driverError returns the database's own error in err, or else err.
func driverError(err error) error {
	if e, ok := errors.AsType[*pgconn.PgError](err); ok {
		return e
	}
	if e, ok := errors.AsType[*mysql.MySQLError](err); ok {
		return e
	}
	if e, ok := errors.AsType[*sqlite.Error](err); ok {
		return e
	}
	return err
}

func isMissingTable(err error) bool {
	return hasCode(err, "42P01", 1146) || err != nil && strings.Contains(err.Error(), "no such table")
}

func isDenied(err error) bool { return hasCode(err, "42501", 1142) }

// hasCode reports whether err is a PostgreSQL error whose SQLSTATE is state, or a MySQL error with
// the given number.
func hasCode(err error, state string, number uint16) bool {
	if e, ok := errors.AsType[*pgconn.PgError](err); ok {
		return e.Code == state
	}
	e, ok := errors.AsType[*mysql.MySQLError](err)
	return ok && e.Number == number
}

// checkClock checks the server's clock. query must return the time in seconds since 1970.
func (d *sqlChecker) checkClock(ctx context.Context, query string) {
	sent := time.Now()
	var seconds float64
	if err := d.DB.QueryRowContext(ctx, query).Scan(&seconds); err != nil {
		d.add(Unknown, "does not tell its time: %v", err)
		return
	}
	d.compareClock(sent, time.UnixMilli(int64(seconds*1000)))
}

func (d *sqlChecker) checkSQLite(ctx context.Context) {
	if !d.checkTable(ctx) {
		return
	}
	if kind := filelock.NetworkFileSystem(d.Name); kind != "" {
		d.add(Broken, "is on a network file system (%s), where SQLite can't keep processes apart: use a local disk, or a server", kind)
	} else {
		d.add(Healthy, "has locks for the processes of this machine only")
	}
}
