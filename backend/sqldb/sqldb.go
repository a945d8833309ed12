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
// The backend changes no setting of the pool. After a time-out or a read-only answer it closes the
// idle connections, at most once a second, since they may all be dead or lead to a former primary.
// Once it has had a connection, every failure to get another is backend.ErrUnavailable, even a
// refused login: a token may have expired. Before that, a hook that fetches credentials can mark
// its error with [backend.Unavailable].
//
// On MySQL the backend ends a statement that it has given up with KILL QUERY, and counts it against
// the size of the pool until the server no longer lists it.
//
// All statements must go to the primary, and no committed write may be lost, except in a failover of
// PostgreSQL: new locks then pause for their TTL, but at most 30 s. Package cas has the rules of the
// locks.
package sqldb

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"strings"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/cas"
)

// DefaultTable is the table that holds the locks unless Options.Table names another.
const DefaultTable = "distmutex_locks"

var (
	// ErrNoTable reports that the table does not exist, and that Options.NoCreate is set or the
	// database has refused to create it.
	ErrNoTable = errors.New("no table")

	// ErrSearchPath reports that the search_path of a connection to PostgreSQL is unusable in one
	// of these ways:
	//   - It hides the table, as the default path does if the table is in another user's schema.
	//   - It has no schema in which to create the table.
	//   - Behind a pooler, it would put a new table where other connections don't look.
	//
	// The backend creates nothing, since clients with different tables would not exclude each
	// other. Name the schema in Options.Table.
	ErrSearchPath = errors.New("the connection's search_path hides the table of locks")
)

// Options configure the backend. Nil and zero values mean the defaults.
type Options struct {
	// Table is "name" or "schema.name". Each part has at most 63 lower-case letters, digits and
	// underscores, and does not begin with a digit. The default is DefaultTable.
	//
	// Without a schema, PostgreSQL's search_path decides at first use, and the backend stays with
	// that table. Behind a pooler, name the schema: the path may be another client's.
	Table string

	// NoCreate makes a missing table an error, [ErrNoTable]. By default the first lock or Check
	// creates the table, and many processes may do so at once. Until then, Inspect and List find
	// every key free. [Schema] returns the statement that creates the table.
	NoCreate bool

	// Listen lets PostgreSQL wake a waiter when its turn has come. Without it, waiters poll.
	Listen ListenFunc

	// Name names the database in errors. The default is the dialect's name.
	Name string

	// Timeout limits each statement, including the wait for a connection. The default is 5 s.
	Timeout time.Duration

	// Poll is the shortest pause of a waiter that polls, at most 500 ms. During a long hold, the
	// pause of the first waiter grows to 50 times Poll, but never exceeds a second. By default the
	// pause grows from 2 ms to a second.
	Poll time.Duration

	// Retain is how long the row of an unused key is kept, as in [cas.Options]. The default is 10
	// minutes. If it is negative, rows are never deleted.
	Retain time.Duration

	// Report receives the errors that no caller sees, which come from notifications, from deleting
	// unused rows, and from killing abandoned statements. Locks work in spite of these errors.
	// Report must not block. If it is nil, the errors are dropped.
	Report func(error)
}

// ListenFunc opens a connection of its own, executes LISTEN on channel, and calls notify with the
// payload of each notification. It closes the connection and returns when ctx ends or the
// connection fails. database/sql has no such call, so the program writes the function for its
// driver.
//
// The backend calls the function when the first caller waits, and again some seconds after a
// failure. The backend checks that notifications arrive, and polls while they don't. Connect
// directly to PostgreSQL, since notifications don't pass through a pooler in transaction mode.
type ListenFunc func(ctx context.Context, channel string, notify func(payload string)) error

// New returns a backend that keeps its locks in db. It sends nothing; call [cas.Backend.Check] to
// test the connection and the rights. Bad arguments are a *backend.InvalidError.
//
// Close the backend after its sessions. That does not close db.
func New(db *sql.DB, d Dialect, o *Options) (*cas.Backend, error) {
	opts := *cmp.Or(o, &Options{})
	opts.Name = cmp.Or(strings.Clone(opts.Name), d.String())
	opts.Table = strings.Clone(opts.Table)
	s, err := newStore(db, d, opts)
	if err != nil {
		return nil, err
	}
	var records cas.Store = entryStore{s, &serverSurvey{}}
	if d == MySQL {
		records = s
	} else if opts.Listen != nil {
		records = newListeningStore(s, opts.Listen)
	}
	casOpts := cas.Options{Name: opts.Name, Timeout: opts.Timeout, Poll: opts.Poll, Retain: opts.Retain, Report: opts.Report}
	if opts.Poll == 0 {
		casOpts.Poll = 2 * time.Millisecond
		casOpts.MaxPoll = time.Second
	}
	return cas.New(records, &casOpts)
}

func newStore(db *sql.DB, d Dialect, opts Options) (*store, error) {
	table, err := newTable(d, opts.Table)
	switch {
	case err != nil:
		return nil, err
	case db == nil:
		return nil, &backend.InvalidError{Field: "DB", Reason: "is nil"}
	case opts.Listen != nil && d != PostgreSQL:
		return nil, &backend.InvalidError{Field: "Listen", Reason: "is only for PostgreSQL"}
	}
	report := func(op string, err error) {
		if opts.Report != nil {
			opts.Report(&backend.Error{Op: op, Key: notifyChannel, Node: opts.Name, Err: err})
		}
	}
	s := &store{pool: newPool(db, d, report), dialect: d, table: table, noCreate: opts.NoCreate}
	if d == MySQL {
		s.primary = new(primaryCheck)
	}
	return s, nil
}

// Schema returns the statement that creates the table, for a program's own migrations. The empty
// name means DefaultTable. A bad dialect or name is a *backend.InvalidError.
func Schema(d Dialect, table string) (string, error) {
	t, err := newTable(d, table)
	if err != nil {
		return "", err
	}
	return strings.Replace(dialects[d].createTableSQL(), tablePlaceholder, t.quoted, 1), nil
}
