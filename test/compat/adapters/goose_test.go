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

// sqlStore is a database without locks, and its table of versions. Migrations at the same time are
// a race, which the detector finds.
type sqlStore struct {
	done   []string
	during func() // a migration

	applied func() []int64 // reads the table of versions
	apply   func(version int64) error
}

// newSQLStore keeps the versions in memory.
func newSQLStore(during func()) *sqlStore {
	var mu sync.Mutex // goose reads them before it locks
	var versions []int64
	return &sqlStore{
		during: during,
		applied: func() []int64 {
			mu.Lock()
			defer mu.Unlock()
			return slices.Clone(versions)
		},
		apply: func(version int64) error {
			mu.Lock()
			defer mu.Unlock()
			// goose creates the table with version 0 before it locks, and relies on the database to refuse a second.
			if version == 0 && len(versions) > 0 {
				return errors.New("the table exists")
			}
			versions = append(versions, version)
			return nil
		},
	}
}

func (s *sqlStore) Connect(context.Context) (driver.Conn, error) { return sqlConn{s}, nil }
func (s *sqlStore) Driver() driver.Driver                        { return nil }

type sqlConn struct{ s *sqlStore }

func (sqlConn) Prepare(string) (driver.Stmt, error) { return nil, errors.ErrUnsupported }
func (sqlConn) Close() error                        { return nil }
func (c sqlConn) Begin() (driver.Tx, error)         { return c, nil }
func (sqlConn) Commit() error                       { return nil }
func (sqlConn) Rollback() error                     { return nil }

func (c sqlConn) ExecContext(_ context.Context, query string, _ []driver.NamedValue) (driver.Result, error) {
	c.s.during()
	c.s.done = append(c.s.done, query)
	return driver.ResultNoRows, nil
}

func (s *sqlStore) Tablename() string                                           { return "versions" }
func (s *sqlStore) CreateVersionTable(context.Context, database.DBTxConn) error { return nil }
func (s *sqlStore) Delete(context.Context, database.DBTxConn, int64) error {
	return errors.ErrUnsupported
}
func (s *sqlStore) TableExists(context.Context, database.DBTxConn) (bool, error) {
	return len(s.applied()) > 0, nil
}

func (s *sqlStore) Insert(_ context.Context, _ database.DBTxConn, r database.InsertRequest) error {
	return s.apply(r.Version)
}

func (s *sqlStore) GetMigration(_ context.Context, _ database.DBTxConn, version int64) (*database.GetMigrationResult, error) {
	if !slices.Contains(s.applied(), version) {
		return nil, database.ErrVersionNotFound
	}
	return &database.GetMigrationResult{IsApplied: true}, nil
}

func (s *sqlStore) GetLatestVersion(context.Context, database.DBTxConn) (int64, error) {
	return slices.Max(s.applied()), nil
}

func (s *sqlStore) ListMigrations(context.Context, database.DBTxConn) (all []*database.ListMigrationsResult, _ error) {
	for _, v := range slices.Backward(s.applied()) {
		all = append(all, &database.ListMigrationsResult{Version: v, IsApplied: true})
	}
	return all, nil
}

func provider(t testing.TB, s *sqlStore, o ...goose.ProviderOption) *goose.Provider {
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
			b, db := memory.New(nil), newSQLStore(func() { time.Sleep(10 * time.Millisecond) })
			var all sync.WaitGroup
			for range 3 {
				s := session(t, b, nil)
				defer s.Close(t.Context())
				p := provider(t, db, with(gooselock.New(s.Mutex("migrations"))))
				all.Go(func() {
					if _, err := p.Up(t.Context()); err != nil {
						t.Error(err)
					}
				})
			}
			all.Wait()
			if got := strings.Join(db.done, " "); got != "CREATE TABLE users; CREATE TABLE orders;" || !slices.Equal(db.applied(), []int64{0, 1, 2}) {
				t.Errorf("versions %v after %s", db.applied(), got)
			}
		})
	}
}

// The lock is lost during the first migration.
func TestGooseAfterALoss(t *testing.T) {
	t.Parallel()
	s := session(t, memory.New(nil), nil)
	db := newSQLStore(func() { _ = s.Close(t.Context()) }) // which ends all holds
	_, err := provider(t, db, goose.WithLocker(gooselock.New(s.Mutex("migrations")))).Up(t.Context())
	if !errors.Is(err, mutex.ErrLost) || len(db.done) != 2 {
		t.Errorf("Up with a Locker did %v, and returned %v", db.done, err)
	}

	s = session(t, memory.New(nil), nil)
	db = newSQLStore(db.during)
	err = s.Mutex("migrations").Do(t.Context(), func(ctx context.Context) error {
		_, err := provider(t, db).Up(ctx)
		return err
	})
	if !errors.Is(err, mutex.ErrLost) || len(db.done) != 1 {
		t.Errorf("Up in Do did %v, and returned %v", db.done, err)
	}
}

func Example_goose() {
	ctx := context.Background()
	locks, err := mutex.NewSession(memory.New(nil), nil) // or redis.Open
	if err != nil {
		panic(err)
	}
	defer locks.Close(ctx)
	store := newSQLStore(func() {})
	db := sql.OpenDB(store)                         // or sql.Open
	p, err := goose.NewProvider("", db, gooseFiles, // or goose.DialectSQLite3
		goose.WithStore(store), // not needed for a dialect of goose
		goose.WithLocker(gooselock.New(locks.Mutex("migrations"))))
	if err != nil {
		panic(err)
	}
	done, err := p.Up(ctx)
	fmt.Println(len(done), "migrations", err)
	// Output: 2 migrations <nil>
}
