// Package sqldb keeps locks in one table of a PostgreSQL, MySQL, MariaDB or SQLite database.
//
// It imports no driver, and takes the program's *sql.DB. Each request is a single statement
// outside any transaction, and a lock does not depend on a connection. So it works through a pooler
// in transaction mode and under any default isolation level.
//
// Give the locks a small *sql.DB of their own. In a pool that the program keeps busy, a renewal
// waits for a connection, and the lock can be lost meanwhile. On SQLite, give them a file of their
// own too, since any transaction that writes blocks the whole file.
//
// The database must not lose a committed write, and all statements must go to the primary.
// Package cas has the rules of the locks.
package sqldb

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/cas"
)

// DefaultTable is the table that holds the locks unless Options.Table names another.
const DefaultTable = "distmutex_locks"

// ErrNoTable reports that the table does not exist, and Options.NoCreate is set.
var ErrNoTable = errors.New("the table of locks does not exist")

// Options configure the backend. Nil and zero values mean the defaults.
type Options struct {
	// Table is "name" or "schema.name". Each part has at most 63 lower-case letters, digits and
	// underscores, and does not begin with a digit. The default is DefaultTable.
	Table string

	// NoCreate makes a missing table an error, [ErrNoTable]. By default the first lock or Check
	// creates it, which many processes may do at once, and until then Inspect and List find every
	// key free. [Schema] returns the statement.
	NoCreate bool

	// Listen lets PostgreSQL wake a waiter when its turn has come. Without it, waiters poll.
	Listen ListenFunc

	// Name names the database in errors. The default is the dialect's name.
	Name string

	// Timeout limits each statement, including the wait for a connection. The default is 5 s.
	Timeout time.Duration

	// Poll is the shortest pause of a waiter that polls, at most 500 ms. The first waiter behind a
	// long hold pauses 50 times as long. The default is 2 ms.
	Poll time.Duration

	// Retain is how long the row of an unused key is kept, as in [cas.Options]. The default is 10
	// minutes. If it is negative, rows are never deleted.
	Retain time.Duration

	// Report receives the errors that no caller sees: those of Listen, and of deleting unused
	// rows. Locks work in spite of them. It must not block. If it is nil, they are dropped.
	Report func(error)
}

// ListenFunc opens a connection of its own, executes LISTEN on channel, and calls notify with the
// payload of each notification. It closes the connection and returns when ctx ends or the
// connection fails. database/sql has no such call, so the program writes it for its driver.
//
// The backend calls it when it first has a waiter, and again some seconds after a failure. It
// checks that notifications arrive, and polls while they don't. Connect directly to PostgreSQL:
// they don't arrive through a pooler in transaction mode.
type ListenFunc func(ctx context.Context, channel string, notify func(payload string)) error

// New returns a backend that keeps its locks in db. It sends nothing; call [cas.Backend.Check] to
// test the connection and the rights. Bad arguments are a *backend.InvalidError.
//
// Close the backend after its sessions. That does not close db.
func New(db *sql.DB, d Dialect, o *Options) (*cas.Backend, error) {
	opts := *cmp.Or(o, &Options{})
	table, err := d.quoteTable(opts.Table)
	switch {
	case err != nil:
		return nil, err
	case db == nil:
		return nil, &backend.InvalidError{Field: "DB", Reason: "is nil"}
	case opts.Listen != nil && d != PostgreSQL:
		return nil, &backend.InvalidError{Field: "Listen", Reason: "is only for PostgreSQL"}
	}
	s := &store{db: db, dialect: d, table: table, noCreate: opts.NoCreate, timeout: cmp.Or(opts.Timeout, 5*time.Second)}
	name := cmp.Or(opts.Name, d.String())
	var records cas.Store = s
	if opts.Listen != nil {
		records = newListeningStore(s, opts.Listen, name, opts.Report)
	}
	return cas.New(records, &cas.Options{
		Name: name, Timeout: s.timeout, Poll: cmp.Or(opts.Poll, 2*time.Millisecond), Retain: opts.Retain, Report: opts.Report,
	})
}

// Schema returns the statement that creates the table, for a program's own migrations. The empty
// name means DefaultTable. A bad dialect or name is a *backend.InvalidError.
func Schema(d Dialect, table string) (string, error) {
	table, err := d.quoteTable(table)
	if err != nil {
		return "", err
	}
	return "CREATE TABLE IF NOT EXISTS " + table + " " + dialects[d].columns, nil
}
