package sqldb

import (
	"context"
	crand "crypto/rand"
	"database/sql"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/cas"
	"github.com/distmutex/distmutex/internal/sleep"
)

// store is a table as a cas.Store.
type store struct {
	db       *sql.DB
	dialect  Dialect
	table    string // quoted
	noCreate bool
	timeout  time.Duration // of each page of a Scan; package cas limits the other statements

	hasFile atomic.Bool // SQLite has reported a file

	mu      sync.Mutex
	closed  bool
	running sync.WaitGroup
}

var (
	_ cas.Scanner    = (*store)(nil)
	_ cas.Deleter    = (*store)(nil)
	_ backend.Closer = (*store)(nil)
)

var (
	errClosed       = errors.New("the backend is closed")
	errNoAutocommit = errors.New("the connection does not commit its statements; add autocommit=1 to the DSN of the locks")
	errInMemory     = errors.New("the database is in memory, where each connection may see another one; use a file, or package memory")
	errNoVersion    = fmt.Errorf("%w: its row has an empty version; delete the row when nobody uses the lock", cas.ErrBadRecord)
)

func (s *store) entry(micros int64, version string, record []byte) cas.Entry {
	now := time.UnixMicro(micros)
	return cas.Entry{Data: record, Version: version, Earliest: now, Latest: now.Add(dialects[s.dialect].tick)}
}

// Get takes a missing table for an empty one, so only a write creates it.
func (s *store) Get(ctx context.Context, key string) (cas.Entry, error) {
	read := func(rows *sql.Rows) (cas.Entry, error) {
		var (
			now     int64
			commits bool
			version sql.NullString
			record  []byte
		)
		err := rows.Scan(&now, &commits, &version, &record)
		switch {
		case err != nil:
		case !commits:
			err = errNoAutocommit
		case version.Valid && version.String == "":
			err = errNoVersion
		}
		return s.entry(now, version.String, record), err
	}
	db := dialects[s.dialect]
	// The join returns the clock even if there is no row.
	all, err := query(ctx, s, read, "SELECT "+db.clock+", "+db.commits+", l.version, "+recordColumn+
		" FROM (SELECT 1 AS one) one LEFT JOIN {table} l ON l.name = ?", []byte(key))
	if s.notCreatedYet(err) {
		all, err = query(ctx, s, read, "SELECT "+db.clock+", "+db.commits+", NULL, NULL")
	}
	if err == nil && len(all) != 1 {
		err = fmt.Errorf("the database returned %d rows for one key", len(all))
	}
	if err != nil {
		return cas.Entry{}, err
	}
	return all[0], nil
}

// notCreatedYet reports whether err only says that no lock has created the table yet.
func (s *store) notCreatedYet(err error) bool { return !s.noCreate && errors.Is(err, ErrNoTable) }

func (s *store) Swap(ctx context.Context, key, version string, data []byte) (string, error) {
	next := crand.Text() // a counter would start again after a deletion
	var record any = string(data)
	if s.dialect == MySQL {
		record = data // whatever the connection's character set is
	}
	db := dialects[s.dialect]
	text, args := "INSERT INTO {table} (record, version, name) VALUES (?, ?, ?)"+db.ifAbsent, []any{record, next, []byte(key)}
	if version != "" {
		text, args = "UPDATE {table} SET record = ?, version = ? WHERE name = ? AND version = ?", append(args, version)
		// A notification makes commits wait for each other, so it is sent only for a waiter.
		if waiter := cas.Turn(data); s.dialect == PostgreSQL && waiter != "" {
			text, args = text+" RETURNING pg_notify('"+channel+"', ?)", append(args, waiter)
		}
	}
	err := s.changeRow(ctx, text, args...)
	if s.notCreatedYet(err) {
		// PostgreSQL may refuse a CREATE that races with another. The table exists then.
		_, createErr := s.exec(ctx, "CREATE TABLE IF NOT EXISTS {table} "+db.columns)
		if err = s.changeRow(ctx, text, args...); errors.Is(err, ErrNoTable) && createErr != nil {
			err = fmt.Errorf("creating the table of locks (see sqldb.Schema): %w", createErr)
		}
	}
	return next, err
}

// changeRow executes a statement, and returns cas.ErrConflict if it has changed no row.
func (s *store) changeRow(ctx context.Context, text string, args ...any) error {
	rows, err := s.exec(ctx, text, args...)
	if err == nil && rows == 0 {
		return cas.ErrConflict
	}
	return err
}

// exec sends a statement that writes, and returns the number of rows that it changed. text has
// {table} for the table, and ? for each argument: a []byte, a string or an int64.
func (s *store) exec(ctx context.Context, text string, args ...any) (int64, error) {
	return run(ctx, s, func(ctx context.Context) (int64, error) {
		result, err := s.db.ExecContext(ctx, s.dialect.render(text, s.table), args...)
		if err != nil {
			return 0, err
		}
		return result.RowsAffected()
	})
}

// query sends a statement that reads, and returns what read makes of each row. text and args are
// as for exec. read may still be running when query returns an error.
func query[T any](ctx context.Context, s *store, read func(*sql.Rows) (T, error), text string, args ...any) ([]T, error) {
	return run(ctx, s, func(ctx context.Context) (all []T, _ error) {
		rows, err := s.db.QueryContext(ctx, s.dialect.render(text, s.table), args...)
		if err != nil {
			return nil, err
		}
		defer rows.Close()
		for rows.Next() {
			row, err := read(rows)
			if err != nil {
				return nil, err
			}
			all = append(all, row)
		}
		return all, rows.Err()
	})
}

// run executes a statement, and marks its error. It repeats the statement after the database has
// rolled it back because of another.
func run[T any](ctx context.Context, s *store, statement func(context.Context) (T, error)) (T, error) {
	var collided error
	for attempt := 0; ; attempt++ {
		result, err := detach(ctx, s, statement)
		if err == nil {
			return result, nil
		}
		if collided != nil && errors.Is(err, ctx.Err()) { // the collisions have used up the time
			return result, backend.Unavailable(collided)
		}
		if c := s.dialect.classify(err); c != collision {
			return result, c.mark(err)
		}
		collided = err
		if !sleep.For(ctx, rand.N(200*time.Microsecond<<min(attempt, 6))) {
			return result, backend.Unavailable(err)
		}
	}
}

// requireFile refuses an SQLite database in memory. It asks until it has seen a file.
func (s *store) requireFile(ctx context.Context) error {
	if s.dialect != SQLite || s.hasFile.Load() {
		return nil
	}
	var file sql.NullString
	if err := s.db.QueryRowContext(ctx, "SELECT file FROM pragma_database_list WHERE name = 'main'").Scan(&file); err != nil {
		return err
	}
	if file.String == "" {
		return errInMemory
	}
	s.hasFile.Store(true)
	return nil
}

// grace is how long a statement may go on after its caller has given up.
const grace = time.Second

// detach runs a statement in a goroutine, and returns when ctx ends, which not every driver does.
// The statement is cancelled only after a grace. To cancel it costs the connection, and the cancel
// request that drivers send then can crash old versions of PgBouncer.
func detach[T any](ctx context.Context, s *store, statement func(context.Context) (T, error)) (T, error) {
	var none, result T
	var err error
	if err := ctx.Err(); err != nil {
		return none, err
	}
	own, cancel := context.WithCancel(context.WithoutCancel(ctx))
	done := make(chan struct{})
	started := s.start(func() {
		defer close(done)
		defer cancel()
		if err = s.requireFile(own); err == nil {
			result, err = statement(own)
		}
	})
	if !started {
		cancel()
		return none, errClosed
	}
	select {
	case <-done:
		return result, err
	case <-ctx.Done():
		time.AfterFunc(grace, cancel)
		return none, ctx.Err()
	}
}

// start runs f in a goroutine that Close waits for, unless the store is closed.
func (s *store) start(f func()) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.closed {
		s.running.Go(f)
	}
	return !s.closed
}

// Close refuses further statements, and waits for those that are running.
func (s *store) Close(ctx context.Context) error {
	s.mu.Lock()
	s.closed = true
	s.mu.Unlock()
	done := make(chan struct{})
	go func() {
		s.running.Wait()
		close(done)
	}()
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
