package gocronlock_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/adapters/gocronlock"
	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/mutex"
	"github.com/distmutex/distmutex/mutex/mutextest"
)

// leadAndResign lets a new host ask for one run, and close its session after the given time.
func leadAndResign(t *testing.T, store *mutextest.Store, own mutex.LockOptions, after time.Duration) error {
	s := store.Session(&mutex.Options{MinHold: time.Hour})
	err := gocronlock.NewElector(s.Mutex("leader").With(own)).IsLeader(t.Context())
	time.Sleep(after)
	return errors.Join(err, s.Close(t.Context()))
}

func TestElectorKeepsItsKeyAtCloseOnlyAfterARunOrForItsOwnMinHold(t *testing.T) {
	for name, c := range map[string]struct {
		ttl, minHold, closeAfter, nextAfter time.Duration
		want                                error
	}{
		"long after a run":   {closeAfter: 10 * time.Second},
		"just after a run":   {closeAfter: time.Second, nextAfter: 5 * time.Second, want: mutex.ErrHeld},
		"with a short TTL":   {ttl: time.Second, nextAfter: 9 * time.Second, want: mutex.ErrHeld},
		"after the lease":    {closeAfter: time.Second, nextAfter: 10 * time.Second},
		"within its MinHold": {minHold: time.Hour, closeAfter: time.Second, nextAfter: time.Minute, want: mutex.ErrHeld},
	} {
		synctest.Test(t, func(t *testing.T) {
			store, own := mutextest.New(t), mutex.LockOptions{TTL: c.ttl, MinHold: c.minHold}
			if err := leadAndResign(t, store, own, c.closeAfter); err != nil {
				t.Fatal(err)
			}
			time.Sleep(c.nextAfter)
			if err := leadAndResign(t, store, own, 0); !errors.Is(err, c.want) {
				t.Errorf("%s: the next host got %v; want %v", name, err, c.want)
			}
		})
	}
}

// slowObserver takes a millisecond to note the end of a hold.
type slowObserver struct{ backend.Backend }

func (slowObserver) Observe(ctx context.Context, e mutex.Event) (context.Context, func(error)) {
	if e.Op == mutex.OpEnded {
		time.Sleep(time.Millisecond)
	}
	return ctx, nil
}

// The elector unlocks as soon as Close has ended its hold, and the slow observer lets it do so before
// Close goes on. Close must not then wait for the time that the key is kept.
func TestElectorDoesNotDelayClose(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, err := mutex.NewSession(slowObserver{memory.New(nil)}, nil)
		if err != nil {
			t.Fatal(err)
		}
		err = gocronlock.NewElector(s.Mutex("leader")).IsLeader(t.Context())
		time.Sleep(5 * time.Second)
		begun := time.Now()
		if err := errors.Join(err, s.Close(t.Context())); err != nil || time.Since(begun) > 100*time.Millisecond {
			t.Errorf("Close returned %v after %v; want nil at once", err, time.Since(begun))
		}
	})
}

func TestElectorsLossIsOverOnlyWhenItLeadsAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store, reports := mutextest.New(t), make(chan error, 10)
		e := gocronlock.NewElector(store.Session(&mutex.Options{Report: func(_ string, err error) { reports <- err }}).Mutex("leader"))
		ask := func(want error, wantReports ...error) {
			t.Helper()
			if err := e.IsLeader(t.Context()); !errors.Is(err, want) || len(reports) != len(wantReports) {
				t.Fatalf("got %v and %d reports, want %v and %v", err, len(reports), want, wantReports)
			}
			for _, want := range wantReports {
				if got := <-reports; !errors.Is(got, want) {
					t.Errorf("got the report %v, want %v", got, want)
				}
			}
		}
		ask(nil)
		store.Lose("leader")
		other := store.Session(nil).Mutex("leader")
		if err := other.Lock(t.Context()); err != nil {
			t.Fatal(err)
		}
		ask(mutex.ErrHeld, mutex.ErrLost)
		_ = other.Unlock(t.Context())
		ask(nil, mutex.ErrRecovered)
	})
}

func TestIdleElectorReportsALostLockOnlyOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reports := make(chan error, 10)
		s, err := mutex.NewSession(memory.New(nil), &mutex.Options{MaxHold: time.Minute, Report: func(_ string, err error) { reports <- err }})
		if err != nil {
			t.Fatal(err)
		}
		defer s.Close(t.Context())
		if err := gocronlock.NewElector(s.Mutex("leader")).IsLeader(t.Context()); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Hour)
		if n := len(reports); n != 1 || !errors.Is(<-reports, mutex.ErrLost) {
			t.Errorf("got %d reports, want only the loss", n)
		}
	})
}
