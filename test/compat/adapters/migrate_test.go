package adapters_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/fstest"
	"testing/synctest"
	"time"

	"github.com/golang-migrate/migrate/v4"
	"github.com/golang-migrate/migrate/v4/database"
	"github.com/golang-migrate/migrate/v4/source/iofs"

	"github.com/distmutex/distmutex/adapters/migratelock"
	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/mutex"
)

var _ database.Driver = (*migratelock.Driver[database.Driver])(nil)

var migrateFiles = fstest.MapFS{
	"1_users.up.sql":  {Data: []byte("CREATE TABLE users")},
	"2_orders.up.sql": {Data: []byte("CREATE TABLE orders")},
}

// migrateDB is a fake database without locks. Concurrent calls are a data race, which the race
// detector reports.
type migrateDB struct {
	version         int
	dirty           bool
	executed        []string
	duringMigration func() // may be nil
}

func (s *migrateDB) Open(string) (database.Driver, error) { return nil, errors.ErrUnsupported }
func (s *migrateDB) Close() error                         { return nil }
func (s *migrateDB) Lock() error                          { return errors.New("not to be called") }
func (s *migrateDB) Unlock() error                        { return errors.New("not to be called") }
func (s *migrateDB) Drop() error                          { return errors.ErrUnsupported }
func (s *migrateDB) Version() (int, bool, error)          { return s.version, s.dirty, nil }

func (s *migrateDB) SetVersion(version int, dirty bool) error {
	s.version, s.dirty = version, dirty
	return nil
}

func (s *migrateDB) Run(migration io.Reader) error {
	text, err := io.ReadAll(migration)
	if s.duringMigration != nil {
		s.duringMigration()
	}
	s.executed = append(s.executed, string(text))
	return err
}

func newMigrate(db database.Driver, m *mutex.Leased) (*migrate.Migrate, error) {
	source, err := iofs.New(migrateFiles, ".")
	if err != nil {
		return nil, err
	}
	return migrate.NewWithInstance("iofs", source, "store", migratelock.New[database.Driver](db, m, 0))
}

// Three processes start at the same time. One migrates, and the others find nothing to do.
func TestMigrateRunsEachMigrationOnce(t *testing.T) {
	t.Parallel()
	b, db := memory.New(nil), &migrateDB{version: database.NilVersion, duringMigration: func() { time.Sleep(10 * time.Millisecond) }}
	var all sync.WaitGroup
	for range 3 {
		s := newSession(t, b, nil)
		defer s.Close(t.Context())
		all.Go(func() {
			m, err := newMigrate(db, s.Mutex("migrations"))
			if err == nil {
				err = m.Up()
			}
			if err != nil && !errors.Is(err, migrate.ErrNoChange) {
				t.Error(err)
			}
		})
	}
	all.Wait()
	if got := strings.Join(db.executed, "; "); got != "CREATE TABLE users; CREATE TABLE orders" || db.version != 2 || db.dirty {
		t.Errorf("version %d, dirty: %v, after %s", db.version, db.dirty, got)
	}
}

// A Lock that has given up must not get the lock later, since nobody would release it.
func TestMigrateDoesNotGetTheLockAfterGivingUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := memory.New(nil)
		holder, waiter := newSession(t, b, nil), newSession(t, b, nil)
		defer holder.Close(t.Context())
		defer waiter.Close(t.Context())
		h, err := holder.Mutex("migrations").Hold(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		d := migratelock.New[database.Driver](&migrateDB{}, waiter.Mutex("migrations"), 50*time.Millisecond)
		if err := d.Lock(); !errors.Is(err, mutex.ErrHeld) || !errors.Is(err, database.ErrLocked) || errors.Is(err, database.ErrNotLocked) {
			t.Errorf("got %v, want ErrHeld and ErrLocked", err)
		}
		if err := h.Unlock(t.Context()); err != nil {
			t.Fatal(err)
		}
		if err := holder.Mutex("migrations").TryLock(t.Context()); err != nil {
			t.Errorf("the waiter that gave up has the lock: %v", err)
		}
	})
}

func TestNothingIsMigratedAfterALoss(t *testing.T) {
	t.Parallel()
	s, db := newSession(t, memory.New(nil), nil), &migrateDB{}
	d := migratelock.New[database.Driver](db, s.Mutex("migrations"), 0)
	if err := d.Lock(); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(d.SetVersion(1, true), d.Run(strings.NewReader("one"))); err != nil {
		t.Fatal(err)
	}
	_ = s.Close(t.Context()) // Close ends all holds
	for name, err := range map[string]error{"Run": d.Run(strings.NewReader("two")), "Drop": d.Drop(), "SetVersion(dirty)": d.SetVersion(2, true), "SetVersion": d.SetVersion(1, false)} {
		if !errors.Is(err, mutex.ErrLost) {
			t.Errorf("%s after a loss: %v", name, err)
		}
	}
	if err := d.Unlock(); err != nil || len(db.executed) != 1 || db.version != 1 || db.dirty {
		t.Errorf("got %v and %+v, want a clean version 1", err, db)
	}
}

// forgetfulBackend is a backend that drops a lease at its next renewal after forget is set.
type forgetfulBackend struct {
	backend.Backend
	forget atomic.Bool
}

func (f *forgetfulBackend) Renew(ctx context.Context, l backend.Lease) error {
	if f.forget.Swap(false) {
		_ = f.Release(ctx, l)
	}
	return f.Backend.Renew(ctx, l)
}

// Up returns ErrLost if the lock is lost during any migration, and succeeds when it is called
// again. This test can't run in a synctest bubble, since Migrate leaks a goroutine after an error.
func TestMigrateCanBeRetriedAfterTheLockIsLost(t *testing.T) {
	t.Parallel()
	for version := 1; version <= len(migrateFiles); version++ {
		var r reportLog
		b, db := &forgetfulBackend{Backend: memory.New(nil)}, &migrateDB{version: database.NilVersion}
		s := newSession(t, b, &mutex.Options{RenewEvery: 10 * time.Millisecond, Report: r.add})
		defer s.Close(t.Context())
		source, err := iofs.New(migrateFiles, ".")
		if err != nil {
			t.Fatal(err)
		}
		d := migratelock.New[database.Driver](db, s.Mutex("migrations"), 0)
		db.duringMigration = func() {
			if db.version == version {
				b.forget.Store(true)
				// Wait until the driver notices that the lock is lost. Until then, Drop reaches the
				// database, which returns ErrUnsupported.
				for d.Drop() == errors.ErrUnsupported {
					time.Sleep(time.Millisecond)
				}
			}
		}
		m, err := migrate.NewWithInstance("iofs", source, "store", d)
		if err != nil {
			t.Fatal(err)
		}
		if err := m.Up(); !errors.Is(err, mutex.ErrLost) || db.version != version || db.dirty {
			t.Errorf("first Up: got %v and %+v, want ErrLost and a clean version %d", err, db, version)
		}
		if err := m.Up(); err != nil && !errors.Is(err, migrate.ErrNoChange) || len(db.executed) != len(migrateFiles) {
			t.Errorf("second Up: got %v and %+v, want each migration once", err, db)
		}
		r.want(t, "in the end", mutex.ErrLost)
	}
}

func Example_migrate() {
	locks, err := mutex.NewSession(memory.New(nil), nil) // or redis.Open
	if err != nil {
		panic(err)
	}
	db := &migrateDB{version: database.NilVersion} // or clickhouse.WithInstance
	source, err := iofs.New(migrateFiles, ".")
	if err != nil {
		panic(err)
	}
	m, err := migrate.NewWithInstance("iofs", source, "clickhouse",
		migratelock.New[database.Driver](db, locks.Mutex("migrations"), 0))
	if err != nil {
		panic(err)
	}
	fmt.Println(m.Up(), db.executed)
	// Output: <nil> [CREATE TABLE users CREATE TABLE orders]
}
