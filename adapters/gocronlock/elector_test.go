package gocronlock_test

import (
	"errors"
	"testing"
	"time"

	"github.com/distmutex/distmutex/adapters/gocronlock"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/mutex"
)

func TestElectorKeepsOnlyTheMinHoldOfItsOwnLock(t *testing.T) {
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
