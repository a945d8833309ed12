package limit_test

import (
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/internal/limit"
)

func TestSharedSlotIsKeptUntilItsLastRequestLeaves(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		errOverdue := errors.New("overdue")
		l := limit.NewSetting(1).Apply(limit.Adaptive(time.Second, time.Second, errOverdue))
		batch := l.Share()
		first, err1 := batch.Enter(t.Context())
		last, err2 := batch.Enter(t.Context())
		if err := errors.Join(err1, err2); err != nil {
			t.Fatal(err)
		}
		first.Leave()

		// The requests of another batch find no room, and all give up together.
		other, began := l.Share(), time.Now()
		var all sync.WaitGroup
		for range 3 {
			all.Go(func() {
				if _, err := other.Enter(t.Context()); !errors.Is(err, errOverdue) || time.Since(began) != time.Second {
					t.Errorf("got %v after %v, want a refusal after a second", err, time.Since(began))
				}
			})
		}
		all.Wait()

		last.Leave()
		if _, err := l.Enter(t.Context(), limit.Ordinary); err != nil {
			t.Error(err)
		}
	})
}
