// Package table keeps the records of package cas in PostgreSQL.
package table

import (
	"context"
	"crypto/rand"
	"errors"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/cas"
)

const Schema = `CREATE TABLE locks (key bytea PRIMARY KEY, version text NOT NULL, data bytea NOT NULL)`

type Store struct{ Pool *pgxpool.Pool }

// Get returns the record, if there is one, and the server's clock.
func (s Store) Get(ctx context.Context, key string) (e cas.Entry, err error) {
	err = s.Pool.QueryRow(ctx, `SELECT clock_timestamp(), coalesce(version, ''), data
		FROM (SELECT) one LEFT JOIN locks ON key = $1`, []byte(key)).Scan(&e.Earliest, &e.Version, &e.Data)
	e.Latest = e.Earliest.Add(time.Microsecond)
	return e, mark(err)
}

// Swap writes the record if it still has that version.
func (s Store) Swap(ctx context.Context, key, version string, data []byte) (string, error) {
	query := `UPDATE locks SET data = $2, version = $3 WHERE key = $1 AND version = $4`
	if version == "" {
		query = `INSERT INTO locks SELECT $1, $3, $2 WHERE $4 = '' ON CONFLICT DO NOTHING`
	}
	next := rand.Text()
	tag, err := s.Pool.Exec(ctx, query, []byte(key), data, next, version)
	if err == nil && tag.RowsAffected() == 0 {
		return "", cas.Conflict(false) // false: pgx never sends a statement twice
	}
	return next, mark(err)
}

// mark lets Lock wait for a server that stops or starts. Network errors need no mark.
func mark(err error) error {
	if e, ok := errors.AsType[*pgconn.PgError](err); ok && e.Code[:2] == "57" || errors.Is(err, pgconn.ErrConnClosed) {
		return backend.Unavailable(err)
	}
	return err
}
