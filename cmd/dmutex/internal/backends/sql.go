package backends

import (
	"cmp"
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"log/slog"

	"github.com/distmutex/distmutex/backend/cas"
	"github.com/distmutex/distmutex/backend/sqldb"
	"github.com/distmutex/distmutex/cmd/dmutex/internal/doctor"
	"github.com/distmutex/distmutex/internal/bypass"
)

// sqlTarget is the database that a PostgreSQL, MySQL or SQLite URL names.
type sqlTarget struct {
	dialect   sqldb.Dialect
	connector driver.Connector
	name      string // the name used in messages
	table     string
	listen    sqldb.ListenFunc
}

// newSQLTarget returns a target for the table that l names, and removes the parameter "table" from
// l.
func newSQLTarget(l parsedURL, d sqldb.Dialect) (*sqlTarget, error) {
	table := cmp.Or(l.params["table"], sqldb.DefaultTable)
	delete(l.params, "table")
	if _, err := sqldb.Schema(d, table); err != nil {
		return nil, l.asConfigError(err)
	}
	return &sqlTarget{dialect: d, table: table}, nil
}

func (d *sqlTarget) openPool() *sql.DB {
	db := sql.OpenDB(d.connector)
	size := 4
	if d.dialect == sqldb.SQLite {
		size = 1 // SQLite allows only one writer at a time anyway
	}
	db.SetMaxOpenConns(size)
	db.SetMaxIdleConns(size)
	return db
}

func (d *sqlTarget) open(_ context.Context, log *slog.Logger) (Backend, error) {
	return d.newBackend(log, false)
}

func (d *sqlTarget) openExisting(_ context.Context, log *slog.Logger) (_ *readOnlyBackend, err error) {
	o, reader := &readOnlyBackend{table: "the table " + d.table + " in " + d.name}, *d
	if file, ok := d.connector.(sqliteFile); ok {
		reader.connector = sqliteReader{file}
		// Tolerate a missing file only if its folder exists. Taking a lock never creates the
		// folder, so a missing folder remains an error.
		if file.checkFolder() == nil {
			o.path = string(file)
		}
	}
	o.Backend, err = reader.newBackend(log, true)
	return o, err
}

func (d *sqlTarget) newBackend(log *slog.Logger, noCreate bool) (Backend, error) {
	db := d.openPool()
	b, err := sqldb.New(db, d.dialect, &sqldb.Options{
		Table: d.table, NoCreate: noCreate, Name: d.name, Listen: d.listen, Report: warningLogger(log, d.name),
	})
	if err != nil {
		return nil, errors.Join(err, db.Close())
	}
	return &pooledBackend{Backend: b, db: db}, nil
}

func (d *sqlTarget) examine(ctx context.Context, _ string) []doctor.Finding {
	db := d.openPool()
	defer db.Close()
	return doctor.SQL(ctx, doctor.Database{
		DB: db, Dialect: d.dialect, Name: d.name, Table: d.table, Listen: d.listen,
		Check: func(ctx context.Context) error {
			b, err := sqldb.New(db, d.dialect, &sqldb.Options{Table: d.table, Name: d.name})
			if err != nil {
				return err
			}
			defer b.Close(ctx)
			return b.Check(ctx)
		},
	})
}

// pooledBackend is a backend that owns its pool.
type pooledBackend struct {
	_ bypass.Safe
	*cas.Backend
	db *sql.DB
}

func (b *pooledBackend) Close(ctx context.Context) error {
	if err := b.Backend.Close(ctx); err != nil {
		// Leave the pool open. db.Close would wait, without a timeout, for the unfinished
		// statements that Backend.Close has just given up on.
		return err
	}
	return b.db.Close()
}
