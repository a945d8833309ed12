package progress

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/internal/testing/progress"
	"github.com/distmutex/distmutex/mutex"
)

func TestRetryingCallerKeepsItsQueuePosition(t *testing.T) {
	for _, s := range allSystems() {
		hasOneOrder := s.traits&progress.Ordered != 0 && !strings.HasPrefix(s.name, "move quorum")
		if !hasOneOrder || strings.HasSuffix(s.name, " down") {
			continue
		}
		t.Run(s.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { checkQueuePositionIsKept(t, s) })
		})
	}
}

func checkQueuePositionIsKept(t *testing.T, s system) {
	const step = 200 * time.Millisecond
	t.Cleanup(func() { time.Sleep(time.Minute) }) // let the backends' last requests end
	open := s.start(t)
	holder := newMutex(t, open)
	early := newMutex(t, open)
	late := newMutex(t, open)
	if err := holder.Lock(t.Context()); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), step)
	defer cancel()
	if err := early.Lock(ctx); !errors.Is(err, mutex.ErrHeld) {
		t.Fatalf("got %v, want ErrHeld", err)
	}

	served := make(chan *mutex.Leased, 2)
	var both sync.WaitGroup
	for _, m := range []*mutex.Leased{late, early} {
		time.Sleep(step)
		both.Go(func() {
			err := m.Do(t.Context(), func(context.Context) error {
				served <- m
				return nil
			})
			if err != nil {
				t.Error(err)
			}
		})
	}
	time.Sleep(step)
	if err := holder.Unlock(t.Context()); err != nil {
		t.Error(err)
	}
	both.Wait()
	if <-served != early {
		t.Error("a waiter that came during its pause has passed it")
	}
}

// newMutex returns the lock of a new process. During a move between stores, that process uses both
// stores.
func newMutex(t *testing.T, open progress.Open) *mutex.Leased {
	b, err := open(progress.NewProcess(1))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { shutDown(b) })
	m, err := mutex.New(b, "k", nil)
	if err != nil {
		t.Fatal(err)
	}
	return m
}
