package expiring

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/mutex"
	"github.com/distmutex/distmutex/mutex/mutextest"
)

func TestContextSeesTheExpiryBeforeTheTimerFires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		source := Source{Session: mutextest.New(t).Session(nil)}
		l, err := source.Lock(t.Context(), []string{"k"}, time.Second, nil)
		if err != nil {
			t.Fatal(err)
		}
		l.timer.Reset(time.Minute) // late, as after a pause
		time.Sleep(time.Second)
		ctx, cancel := l.Context(t.Context())
		defer cancel()
		if got := context.Cause(ctx); !errors.Is(got, mutex.ErrLost) {
			t.Errorf("got the cause %v, want %v", got, mutex.ErrLost)
		}
	})
}
