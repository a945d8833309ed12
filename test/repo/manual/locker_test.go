package manual_test

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/fencing"
	"github.com/distmutex/distmutex/mutex"
)

type Ledger struct {
	mu   sync.Locker   // was: mu sync.Mutex
	lock *mutex.Leased // the lock behind mu; keep it only if you need tokens
	db   *database
}

func NewLedger(s *mutex.Session, db *database) *Ledger {
	lock := s.Mutex("ledger")
	return &Ledger{mu: mutex.Locker(context.Background(), lock), lock: lock, db: db}
}

func (l *Ledger) Add(entry string) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.db.insert(l.lock.Current().Token(), entry)
}

// database refuses entries without a token, or with an old one.
type database struct {
	gate    fencing.Gate
	entries []string
}

func (db *database) insert(token fencing.Token, entry string) error {
	return db.gate.Do(token, func() error {
		db.entries = append(db.entries, entry)
		return nil
	})
}

func TestCodeUnderALockerHasItsToken(t *testing.T) {
	s, other := twoSessions(t)
	db := new(database)
	if err := errors.Join(NewLedger(s, db).Add("rent"), NewLedger(other, db).Add("wages")); err != nil {
		t.Fatal(err)
	}
	if want := []string{"rent", "wages"}; !slices.Equal(db.entries, want) {
		t.Errorf("the entries are %q, want %q", db.entries, want)
	}
}

func lockAndUnlock(ctx context.Context, s *mutex.Session, work func()) error {
	var m mutex.Mutex = s.Mutex("report")
	if err := m.Lock(ctx); err != nil {
		return err
	}
	defer m.Unlock(ctx) // works even if ctx has ended
	work()
	return nil
}

func TestTheContextOfLockDoesNotLimitTheHold(t *testing.T) {
	s, other := twoSessions(t)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	err := lockAndUnlock(ctx, s, func() {
		cancel()
		wantHeld(t, other, "report", true)
	})
	if err != nil {
		t.Fatal(err)
	}
	wantHeld(t, other, "report", false)
}

var errEmpty = errors.New("the stock is empty")

func takeWhenInStock(ctx context.Context, s *mutex.Session, takeOne func(context.Context) error) error {
	for {
		err := s.Mutex("stock").Do(ctx, takeOne) // reads and changes the shared data
		if !errors.Is(err, errEmpty) {
			return err
		}
		select {
		case <-time.After(time.Second):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func TestConditionLoopUnlocksWhileItWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, other := twoSessions(t)
		stock := 0
		taken := make(chan error)
		go func() {
			taken <- takeWhenInStock(t.Context(), s, func(context.Context) error {
				if stock == 0 {
					return errEmpty
				}
				stock--
				return nil
			})
		}()
		time.Sleep(time.Minute)
		err := other.Mutex("stock").Do(t.Context(), func(context.Context) error {
			stock++
			return nil
		})
		if err := errors.Join(err, <-taken); err != nil || stock != 0 {
			t.Errorf("the stock is %d, %v; want 0", stock, err)
		}
	})
}

// twoSessions returns sessions that stand for two processes on one store.
func twoSessions(t *testing.T) (first, second *mutex.Session) {
	b := memory.New(nil)
	open := func() *mutex.Session {
		s, err := mutex.NewSession(b, nil)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { s.Close(t.Context()) })
		return s
	}
	return open(), open()
}

func wantHeld(t *testing.T, s *mutex.Session, key string, want bool) {
	t.Helper()
	if seen, err := s.Inspect(t.Context(), key); err != nil || seen.Held != want {
		t.Errorf("%q is held: got %v, %v; want %v", key, seen.Held, err, want)
	}
}
