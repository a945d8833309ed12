package gocronlock_test

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/adapters/gocronlock"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/mutex"
)

func TestElectorAppliesLockMinHoldButNotSessionMinHold(t *testing.T) {
	for own, want := range map[time.Duration]error{0: nil, time.Hour: mutex.ErrHeld} {
		b := memory.New(nil)
		leadAndResign := func() error {
			s, err := mutex.NewSession(b, &mutex.Options{MinHold: time.Hour})
			if err != nil {
				t.Fatal(err)
			}
			e := gocronlock.NewElector(s.Mutex("leader").With(mutex.LockOptions{MinHold: own}))
			return errors.Join(e.IsLeader(t.Context()), s.Close(t.Context()))
		}
		if err := leadAndResign(); err != nil {
			t.Fatal(err)
		}
		if err := leadAndResign(); !errors.Is(err, want) {
			t.Errorf("with a MinHold of %v for the lock, the next host got %v; want %v", own, err, want)
		}
	}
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
