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

// database is the target of a URL of PostgreSQL, MySQL or SQLite.
type database struct {
	dialect   sqldb.Dialect
	connector driver.Connector
	name      string // for messages
	table     string
	listen    sqldb.ListenFunc
}

// newDatabase takes the parameter "table" out of l.
func newDatabase(l location, d sqldb.Dialect) (*database, error) {
	table := cmp.Or(l.params["table"], sqldb.DefaultTable)
	delete(l.params, "table")
	if _, err := sqldb.Schema(d, table); err != nil {
		return nil, l.locate(err)
	}
	return &database{dialect: d, table: table}, nil
}

func (d *database) pool() *sql.DB {
	db := sql.OpenDB(d.connector)
	size := 4
	if d.dialect == sqldb.SQLite {
		size = 1 // its writers exclude each other anyway
	}
	db.SetMaxOpenConns(size)
	db.SetMaxIdleConns(size)
	return db
}

func (d *database) open(_ context.Context, log *slog.Logger) (Backend, error) {
	return d.newBackend(log, false)
}

func (d *database) openExisting(_ context.Context, log *slog.Logger) (_ *onlooker, err error) {
	o, reader := &onlooker{table: "the table " + d.table + " in " + d.name}, *d
	if file, ok := d.connector.(sqliteFile); ok {
		reader.connector = sqliteReader{file}
		if file.checkFolder() == nil { // no lock creates the folder, so that stays an error
			o.path = string(file)
		}
	}
	o.Backend, err = reader.newBackend(log, true)
	return o, err
}

func (d *database) newBackend(log *slog.Logger, noCreate bool) (Backend, error) {
	db := d.pool()
	b, err := sqldb.New(db, d.dialect, &sqldb.Options{
		Table: d.table, NoCreate: noCreate, Name: d.name, Listen: d.listen, Report: reportTo(log, d.name),
	})
	if err != nil {
		return nil, errors.Join(err, db.Close())
	}
	return &pooledBackend{Backend: b, db: db}, nil
}

func (d *database) examine(ctx context.Context, _ string) []doctor.Finding {
	db := d.pool()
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
		return err // closing the pool would wait for the same statements, and without a limit
	}
	return b.db.Close()
}
