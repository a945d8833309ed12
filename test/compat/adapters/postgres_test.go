package adapters_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/fstest"
	"time"

	"github.com/golang-migrate/migrate/v4"
	"github.com/golang-migrate/migrate/v4/database"
	pgxmigrate "github.com/golang-migrate/migrate/v4/database/pgx/v5"
	"github.com/golang-migrate/migrate/v4/source/iofs"
	"github.com/pressly/goose/v3"

	"github.com/distmutex/distmutex/adapters/gooselock"
	"github.com/distmutex/distmutex/adapters/migratelock"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/mutex"
	"github.com/distmutex/distmutex/test/internal/sqltest"
)

// migrationFiles returns n migrations. Each notes that it ran, and takes long enough for a second
// process to begin it too.
func migrationFiles(n int, suffix, header string) fstest.MapFS {
	files := fstest.MapFS{}
	for version := 1; version <= n; version++ {
		text := fmt.Appendf(nil, "%sINSERT INTO runs VALUES (%d);\nSELECT pg_sleep(0.2);\n", header, version)
		files[fmt.Sprint(version, "_step", suffix)] = &fstest.MapFile{Data: text}
	}
	return files
}

func TestMigrationsOnPostgreSQL(t *testing.T) {
	t.Parallel()
	pg := sqltest.PostgreSQL(t)
	admin := pg.Open(t)
	reset := func(t *testing.T) {
		if _, err := admin.Exec(`DROP SCHEMA public CASCADE; CREATE SCHEMA public; CREATE TABLE runs (version int)`); err != nil {
			t.Fatal(err)
		}
	}

	for name, up := range map[string]func(context.Context, *sql.DB, *mutex.Leased, int) error{
		"golang-migrate": migrateUp,
		"goose Locker": func(ctx context.Context, db *sql.DB, m *mutex.Leased, n int) error {
			return gooseUp(ctx, db, n, goose.WithLocker(gooselock.New(m)))
		},
		"goose SessionLocker": func(ctx context.Context, db *sql.DB, m *mutex.Leased, n int) error {
			return gooseUp(ctx, db, n, goose.WithSessionLocker(gooselock.New(m)))
		},
	} {
		t.Run(name+" runs each migration once", func(t *testing.T) {
			reset(t)
			b := memory.New(nil)
			// Deploy twice, since only the second deployment tests the lock. In the first, the
			// processes race to create the version table. goose makes the losers retry a second
			// later, so they would not migrate at the same time even without the lock.
			for _, d := range []struct {
				migrations int
				want       string
			}{
				{migrations: 1, want: "1"},
				{migrations: 3, want: "1 2 3"},
			} {
				var all sync.WaitGroup
				for range 3 {
					s, db := newSession(t, b, nil), pg.Open(t)
					defer s.Close(t.Context())
					all.Go(func() {
						if err := up(t.Context(), db, s.Mutex("migrations"), d.migrations); err != nil {
							t.Error(err)
						}
					})
				}
				all.Wait()
				var runs string
				if err := admin.QueryRow(`SELECT string_agg(version::text, ' ' ORDER BY version) FROM runs`).Scan(&runs); err != nil || runs != d.want {
					t.Errorf("got the runs %q, %v, want %s", runs, err, d.want)
				}
			}
		})
	}

	t.Run("golang-migrate gets ErrLocked", func(t *testing.T) {
		reset(t)
		b := memory.New(nil)
		holder, s := newSession(t, b, nil), newSession(t, b, nil)
		defer holder.Close(t.Context())
		defer s.Close(t.Context())
		if err := holder.Mutex("migrations").Lock(t.Context()); err != nil {
			t.Fatal(err)
		}
		m, err := postgresMigration(pg.Open(t), s.Mutex("migrations"), 1, time.Second)
		if err != nil {
			t.Fatal(err)
		}
		defer m.Close()
		if err := m.Up(); !errors.Is(err, database.ErrLocked) {
			t.Errorf("got %v, want ErrLocked", err)
		}
	})

	// The driver takes its own advisory lock, which is why the manual says that migratelock does
	// not help behind a connection pooler.
	t.Run("golang-migrate takes an advisory lock in WithInstance", func(t *testing.T) {
		reset(t)
		first, err := pgxmigrate.WithInstance(pg.Open(t), &pgxmigrate.Config{})
		if err != nil {
			t.Fatal(err)
		}
		defer first.Close()
		if err := first.Lock(); err != nil {
			t.Fatal(err)
		}
		impatient := sqltest.Open(t, pg.Driver, pg.DSN(pg.Addr)+"&lock_timeout=100")
		_, err = pgxmigrate.WithInstance(impatient, &pgxmigrate.Config{})
		if e, ok := errors.AsType[*database.Error](err); !ok || string(e.Query) != "SELECT pg_advisory_lock($1)" {
			t.Errorf("got %v, want a time-out of pg_advisory_lock", err)
		}
	})
}

func postgresMigration(db *sql.DB, m *mutex.Leased, n int, wait time.Duration) (*migrate.Migrate, error) {
	source, err := iofs.New(migrationFiles(n, ".up.sql", ""), ".")
	if err != nil {
		return nil, err
	}
	driver, err := pgxmigrate.WithInstance(db, &pgxmigrate.Config{})
	if err != nil {
		return nil, err
	}
	return migrate.NewWithInstance("iofs", source, "pgx5", migratelock.New[database.Driver](driver, m, wait))
}

func migrateUp(_ context.Context, db *sql.DB, lock *mutex.Leased, n int) error {
	m, err := postgresMigration(db, lock, n, time.Minute)
	if err != nil {
		return err
	}
	defer m.Close()
	m.LockTimeout = time.Minute + time.Second
	if err := m.Up(); !errors.Is(err, migrate.ErrNoChange) {
		return err
	}
	return nil
}

func gooseUp(ctx context.Context, db *sql.DB, n int, locker goose.ProviderOption) error {
	p, err := goose.NewProvider(goose.DialectPostgres, db, migrationFiles(n, ".sql", "-- +goose Up\n"), locker)
	if err != nil {
		return err
	}
	_, err = p.Up(ctx)
	return err
}
