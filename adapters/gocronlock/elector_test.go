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

func TestElectorKeepsItsKeyAtCloseOnlyAfterARunOrForItsOwnMinHold(t *testing.T) {
	const second = time.Second
	for name, c := range map[string]struct {
		ttl, minHold, closeAfter time.Duration
		ended                    bool          // Close's context has ended
		closed, free             time.Duration // counted from the run
	}{
		"long after a run":   {closeAfter: 4 * second, closed: 4 * second, free: 4 * second},
		"just after a run":   {closeAfter: second, closed: 3 * second, free: 3 * second},
		"with a short TTL":   {ttl: second, free: 3 * second},
		"with no time":       {ended: true, free: 10 * second},
		"within its MinHold": {minHold: time.Minute, closeAfter: second, closed: second, free: time.Minute},
	} {
		synctest.Test(t, func(t *testing.T) {
			store, run := mutextest.New(t), time.Now()
			s := store.Session(&mutex.Options{MinHold: time.Hour})
			own := mutex.LockOptions{TTL: c.ttl, MinHold: c.minHold}
			if err := gocronlock.NewElector(s.Mutex("leader").With(own)).IsLeader(t.Context()); err != nil {
				t.Fatal(err)
			}
			free := make(chan time.Duration)
			go func() {
				next := gocronlock.NewElector(store.Session(nil).Mutex("leader"))
				for time.Sleep(second / 20); next.IsLeader(t.Context()) != nil; {
					time.Sleep(second / 10)
				}
				free <- time.Since(run).Truncate(second)
			}()
			time.Sleep(c.closeAfter)
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			if c.ended {
				cancel()
			}
			if err := s.Close(ctx); err != nil || time.Since(run) != c.closed {
				t.Errorf("%s: Close returned %v after %v; want nil after %v", name, err, time.Since(run), c.closed)
			}
			if got := <-free; got != c.free {
				t.Errorf("%s: the next host led after %v; want %v", name, got, c.free)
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
// Close goes on. That must not shorten the time for which the key is kept.
func TestElectorsOwnUnlockDoesNotFreeItsKeyEarly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, err := mutex.NewSession(slowObserver{memory.New(nil)}, nil)
		if err != nil {
			t.Fatal(err)
		}
		err = gocronlock.NewElector(s.Mutex("leader")).IsLeader(t.Context())
		begun := time.Now()
		if err := errors.Join(err, s.Close(t.Context())); err != nil || time.Since(begun) != 3*time.Second {
			t.Errorf("Close returned %v after %v; want nil after 3s", err, time.Since(begun))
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
