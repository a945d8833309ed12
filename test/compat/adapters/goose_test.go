package adapters_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/fstest"
	"time"

	"github.com/pressly/goose/v3"
	"github.com/pressly/goose/v3/database"
	"github.com/pressly/goose/v3/lock"

	"github.com/distmutex/distmutex/adapters/gooselock"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/mutex"
)

var (
	_ lock.Locker        = (*gooselock.Locker)(nil)
	_ lock.SessionLocker = (*gooselock.Locker)(nil)
)

var gooseFiles = fstest.MapFS{
	"1_users.sql":  {Data: []byte("-- +goose Up\nCREATE TABLE users;")},
	"2_orders.sql": {Data: []byte("-- +goose Up\nCREATE TABLE orders;")},
}

// gooseDB is a fake database that has a version table but no locks. Concurrent migrations are a
// data race, which the race detector reports.
type gooseDB struct {
	executed        []string
	duringMigration func()

	readVersions  func() []int64
	insertVersion func(version int64) error
}

// newGooseDB keeps the versions in memory.
func newGooseDB(during func()) *gooseDB {
	var mu sync.Mutex // guards versions, which goose reads before it takes the migration lock
	var versions []int64
	return &gooseDB{
		duringMigration: during,
		readVersions: func() []int64 {
			mu.Lock()
			defer mu.Unlock()
			return slices.Clone(versions)
		},
		insertVersion: func(version int64) error {
			mu.Lock()
			defer mu.Unlock()
			// goose creates the table with version 0 before it locks, and relies on the database to
			// refuse a second creation.
			if version == 0 && len(versions) > 0 {
				return errors.New("the table exists")
			}
			versions = append(versions, version)
			return nil
		},
	}
}

func (s *gooseDB) Connect(context.Context) (driver.Conn, error) { return gooseConn{s}, nil }
func (s *gooseDB) Driver() driver.Driver                        { return nil }

type gooseConn struct{ s *gooseDB }

func (gooseConn) Prepare(string) (driver.Stmt, error) { return nil, errors.ErrUnsupported }
func (gooseConn) Close() error                        { return nil }
func (c gooseConn) Begin() (driver.Tx, error)         { return c, nil }
func (gooseConn) Commit() error                       { return nil }
func (gooseConn) Rollback() error                     { return nil }

func (c gooseConn) ExecContext(_ context.Context, query string, _ []driver.NamedValue) (driver.Result, error) {
	c.s.duringMigration()
	c.s.executed = append(c.s.executed, query)
	return driver.ResultNoRows, nil
}

func (s *gooseDB) Tablename() string                                           { return "versions" }
func (s *gooseDB) CreateVersionTable(context.Context, database.DBTxConn) error { return nil }
func (s *gooseDB) Delete(context.Context, database.DBTxConn, int64) error {
	return errors.ErrUnsupported
}
func (s *gooseDB) TableExists(context.Context, database.DBTxConn) (bool, error) {
	return len(s.readVersions()) > 0, nil
}

func (s *gooseDB) Insert(_ context.Context, _ database.DBTxConn, r database.InsertRequest) error {
	return s.insertVersion(r.Version)
}

func (s *gooseDB) GetMigration(_ context.Context, _ database.DBTxConn, version int64) (*database.GetMigrationResult, error) {
	if !slices.Contains(s.readVersions(), version) {
		return nil, database.ErrVersionNotFound
	}
	return &database.GetMigrationResult{IsApplied: true}, nil
}

func (s *gooseDB) GetLatestVersion(context.Context, database.DBTxConn) (int64, error) {
	return slices.Max(s.readVersions()), nil
}

func (s *gooseDB) ListMigrations(context.Context, database.DBTxConn) (all []*database.ListMigrationsResult, _ error) {
	for _, v := range slices.Backward(s.readVersions()) {
		all = append(all, &database.ListMigrationsResult{Version: v, IsApplied: true})
	}
	return all, nil
}

func newGooseProvider(t testing.TB, s *gooseDB, o ...goose.ProviderOption) *goose.Provider {
	t.Helper()
	db := sql.OpenDB(s)
	t.Cleanup(func() { _ = db.Close() })
	p, err := goose.NewProvider(goose.DialectCustom, db, gooseFiles, append(o, goose.WithStore(s))...)
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// Three processes start at the same time. One migrates, and the others find nothing to do.
func TestGooseRunsEachMigrationOnce(t *testing.T) {
	t.Parallel()
	for name, with := range map[string]func(*gooselock.Locker) goose.ProviderOption{
		"Locker":        func(l *gooselock.Locker) goose.ProviderOption { return goose.WithLocker(l) },
		"SessionLocker": func(l *gooselock.Locker) goose.ProviderOption { return goose.WithSessionLocker(l) },
	} {
		t.Run(name, func(t *testing.T) {
			b, db := memory.New(nil), newGooseDB(func() { time.Sleep(10 * time.Millisecond) })
			var all sync.WaitGroup
			for range 3 {
				s := newSession(t, b, nil)
				defer s.Close(t.Context())
				p := newGooseProvider(t, db, with(gooselock.New(s.Mutex("migrations"))))
				all.Go(func() {
					if _, err := p.Up(t.Context()); err != nil {
						t.Error(err)
					}
				})
			}
			all.Wait()
			if got := strings.Join(db.executed, " "); got != "CREATE TABLE users; CREATE TABLE orders;" || !slices.Equal(db.readVersions(), []int64{0, 1, 2}) {
				t.Errorf("versions %v after %s", db.readVersions(), got)
			}
		})
	}
}

// The lock is lost during the first migration, so Up must return ErrLost.
func TestGooseReturnsErrLostAfterALoss(t *testing.T) {
	t.Parallel()
	s := newSession(t, memory.New(nil), nil)
	db := newGooseDB(func() { _ = s.Close(t.Context()) }) // Close ends all holds
	_, err := newGooseProvider(t, db, goose.WithLocker(gooselock.New(s.Mutex("migrations")))).Up(t.Context())
	if !errors.Is(err, mutex.ErrLost) || len(db.executed) != 2 {
		t.Errorf("Up with a Locker did %v, and returned %v", db.executed, err)
	}

	s = newSession(t, memory.New(nil), nil)
	db = newGooseDB(db.duringMigration)
	err = s.Mutex("migrations").Do(t.Context(), func(ctx context.Context) error {
		_, err := newGooseProvider(t, db).Up(ctx)
		return err
	})
	if !errors.Is(err, mutex.ErrLost) || len(db.executed) != 1 {
		t.Errorf("Up in Do did %v, and returned %v", db.executed, err)
	}
}

func Example_goose() {
	ctx := context.Background()
	locks, err := mutex.NewSession(memory.New(nil), nil) // or redis.Open
	if err != nil {
		panic(err)
	}
	defer locks.Close(ctx)
	store := newGooseDB(func() {})
	db := sql.OpenDB(store)                         // or sql.Open
	p, err := goose.NewProvider("", db, gooseFiles, // or goose.DialectSQLite3
		goose.WithStore(store), // not needed with a built-in dialect
		goose.WithLocker(gooselock.New(locks.Mutex("migrations"))))
	if err != nil {
		panic(err)
	}
	done, err := p.Up(ctx)
	fmt.Println(len(done), "migrations", err)
	// Output: 2 migrations <nil>
}
