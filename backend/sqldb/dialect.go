package sqldb

import (
	"cmp"
	"strconv"
	"time"

	"github.com/distmutex/distmutex/backend/cas"
)

// Dialect is a kind of database.
type Dialect int

// The dialects.
const (
	PostgreSQL Dialect = iota + 1
	MySQL              // also for MariaDB
	SQLite
)

// dialectSpec is what differs between databases.
type dialectSpec struct {
	name    string
	quote   string
	columns string // the rest of CREATE TABLE

	// clockSQL yields the database's time in µs since 1970, rounded down.
	clockSQL string

	// tick is the resolution of the database's clock.
	tick time.Duration

	// autocommitSQL yields 1 if the connection commits each statement.
	autocommitSQL string

	// asyncCommitSQL yields true if commits don't wait for the disk, and the user is allowed to
	// change that setting.
	asyncCommitSQL string

	// hexNameSQL yields the column l.name in hex, since pgx can't decode the raw column with every
	// setting of bytea_output.
	hexNameSQL string

	// readOnlySQL yields the server's read_only variable on MySQL, and 0 on the other databases.
	readOnlySQL string

	// ifAbsentClause makes an INSERT do nothing if the row already exists. If the clause is empty,
	// such an INSERT fails.
	ifAbsentClause string

	classify func(error) errorClass
}

var dialects = map[Dialect]dialectSpec{
	PostgreSQL: {
		name: "PostgreSQL", quote: `"`,
		columns: "(name bytea PRIMARY KEY, version text NOT NULL, record text NOT NULL)",
		// Before version 14, extract returns a float, which can be a µs off.
		clockSQL: "(extract(epoch FROM clock_timestamp()) * 1000000)::bigint - 1", tick: 3 * time.Microsecond,
		asyncCommitSQL: "CASE current_setting('synchronous_commit') WHEN 'off' THEN has_function_privilege('set_config(text,text,boolean)', 'EXECUTE') ELSE false END",
		autocommitSQL:  "1", hexNameSQL: "encode(l.name, 'hex')", readOnlySQL: "0", ifAbsentClause: " ON CONFLICT DO NOTHING",
		classify: classifyPostgreSQL,
	},
	// MySQL has no ifAbsentClause. INSERT IGNORE would hide other errors, and with the flag
	// clientFoundRows, ON DUPLICATE KEY would count a duplicate as written.
	MySQL: {
		name: "MySQL", quote: "`",
		columns:  "(name varbinary(1024) PRIMARY KEY, version varbinary(32) NOT NULL, record blob NOT NULL) ENGINE=InnoDB ROW_FORMAT=DYNAMIC",
		clockSQL: "TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6))", tick: time.Microsecond,
		autocommitSQL: "@@autocommit", asyncCommitSQL: "0", hexNameSQL: "hex(l.name)", readOnlySQL: "@@global.read_only",
		classify: classifyMySQL,
	},
	SQLite: {
		name: "SQLite", quote: `"`,
		columns:  "(name blob PRIMARY KEY, version text NOT NULL, record text NOT NULL) WITHOUT ROWID",
		clockSQL: "CAST(round((julianday('now') - 2440587.5) * 86400000) AS integer) * 1000", tick: time.Millisecond,
		autocommitSQL: "1", asyncCommitSQL: "0", hexNameSQL: "hex(l.name)", readOnlySQL: "0", ifAbsentClause: " ON CONFLICT DO NOTHING",
		classify: classifySQLite,
	},
}

// String returns the name of the database.
func (d Dialect) String() string {
	return cmp.Or(dialects[d].name, "Dialect("+strconv.Itoa(int(d))+")")
}

// notifyChannel is the channel of LISTEN and NOTIFY, on which all clients must agree. All tables
// share it, since a wake-up for another table only costs a read.
const notifyChannel = "distmutex"

// recordColumn selects l.record, cut to one byte more than the limit. That is enough to see that a
// record is too large.
var recordColumn = "substr(l.record, 1, " + strconv.Itoa(cas.MaxRecord+1) + ")"

// createTableSQL returns the text of the statement that creates the table.
func (d dialectSpec) createTableSQL() string {
	return "CREATE TABLE IF NOT EXISTS " + tablePlaceholder + " " + d.columns
}
