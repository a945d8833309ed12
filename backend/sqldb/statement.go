package sqldb

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/sleep"
)

// execResult is the result of a statement that writes.
type execResult struct {
	rows int64 // the number of rows changed

	// sentAgain is true if the statement was repeated. The earlier attempt may have taken effect
	// before its connection broke.
	sentAgain bool
}

// exec sends a statement that writes. text and args are as for render.
func (s *store) exec(ctx context.Context, text string, args ...any) (execResult, error) {
	return withTableName(ctx, s, func(table string) (execResult, error) { return s.execOnTable(ctx, table, text, args) })
}

func (s *store) execOnTable(ctx context.Context, table, text string, args []any) (execResult, error) {
	broken := false
	return runStatement(ctx, s, func(ctx context.Context, conn *sql.Conn, r *route, t statementTag) (execResult, error) {
		text, args := r.render(t.apply(text), table, args)
		rows, err := s.primary.checkedWrite(ctx, conn, func() (int64, error) {
			result, err := conn.ExecContext(ctx, text, args...)
			if err != nil {
				return 0, err
			}
			return result.RowsAffected()
		})
		// After ErrBadConn, the pool sends the statement again on another connection.
		broken = broken || errors.Is(err, driver.ErrBadConn)
		return execResult{rows, broken}, err
	})
}

// query runs a statement that reads, calls read for each row, and returns the results. See render
// for text and args. If query returns an error, read may still be running.
func query[T any](ctx context.Context, s *store, read func(*sql.Rows) (T, error), text string, args ...any) ([]T, error) {
	return withTableName(ctx, s, func(table string) ([]T, error) { return queryTable(ctx, s, read, table, text, args) })
}

func queryTable[T any](ctx context.Context, s *store, read func(*sql.Rows) (T, error), table, text string, args []any) ([]T, error) {
	return runStatement(ctx, s, func(ctx context.Context, conn *sql.Conn, r *route, t statementTag) (all []T, _ error) {
		text, args := r.render(t.apply(text), table, args)
		rows, err := conn.QueryContext(ctx, text, args...)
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

// runStatement executes a statement, and classifies its error. It retries if the database has
// rolled the statement back because of a conflict with another statement.
func runStatement[T any](ctx context.Context, s *store, statement func(context.Context, *sql.Conn, *route, statementTag) (T, error)) (T, error) {
	var collided error
	for attempt := 0; ; attempt++ {
		result, err := withConn(ctx, s.pool, func(ctx context.Context, conn *sql.Conn, t statementTag) (none T, _ error) {
			r, err := s.routeOf(ctx, conn)
			if err != nil {
				return none, err
			}
			return statement(ctx, conn, r, t)
		})
		if err == nil {
			return result, nil
		}
		// The context ended during the retries, so report the conflict that caused them.
		if collided != nil && errors.Is(err, ctx.Err()) {
			return result, backend.Unavailable(collided)
		}
		if c := s.dialect.classify(err); c != classTxnConflict {
			return result, c.wrap(err)
		}
		collided = err
		if !sleep.For(ctx, rand.N(200*time.Microsecond<<min(attempt, 6))) {
			return result, backend.Unavailable(err)
		}
	}
}
