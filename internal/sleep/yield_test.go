package sleep_test

import (
	"context"
	"errors"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/internal/sleep"
)

var errCause = errors.New("why")

func TestContextAndItsChildrenEndLikeOrdinaryContexts(t *testing.T) {
	for name, c := range map[string]struct {
		end        func(cancel context.CancelFunc, parent context.CancelCauseFunc)
		err, cause error
	}{
		"cancel":       {func(cancel context.CancelFunc, _ context.CancelCauseFunc) { cancel() }, context.Canceled, context.Canceled},
		"its parent":   {func(_ context.CancelFunc, parent context.CancelCauseFunc) { parent(errCause) }, context.Canceled, errCause},
		"its deadline": {func(context.CancelFunc, context.CancelCauseFunc) { time.Sleep(time.Second) }, context.DeadlineExceeded, context.DeadlineExceeded},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				parent, cancelParent := context.WithCancelCause(t.Context())
				defer cancelParent(nil)
				deadline := time.Now().Add(time.Second)
				ctx, cancel := sleep.WithYieldingDeadline(parent, deadline)
				defer cancel()
				child, cancelChild := context.WithTimeout(ctx, time.Hour)
				defer cancelChild()
				if got, _ := child.Deadline(); !got.Equal(deadline) || sleep.IsOver(child) {
					t.Fatalf("got the deadline %v and the error %v, want %v and none", got, child.Err(), deadline)
				}

				c.end(cancel, cancelParent)
				synctest.Wait()
				for _, ctx := range []context.Context{ctx, child} {
					if cause := context.Cause(ctx); ctx.Err() != c.err || cause != c.cause {
						t.Fatalf("got %v because of %v, want %v because of %v", ctx.Err(), cause, c.err, c.cause)
					}
					<-ctx.Done()
				}
			})
		})
	}
}

func TestErrReportsTheEndOfTheParentAtOnce(t *testing.T) {
	parent, cancelParent := context.WithCancel(t.Context())
	ctx, cancel := sleep.WithYieldingDeadline(parent, time.Now().Add(time.Hour))
	defer cancel()
	cancelParent()
	if got := ctx.Err(); got != context.Canceled {
		t.Errorf("got %v, want %v", got, context.Canceled)
	}
}

func TestContextIsOverFromTheStartIfItsParentOrDeadlineIs(t *testing.T) {
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	for want, c := range map[error]struct {
		parent context.Context
		left   time.Duration
	}{context.Canceled: {ended, time.Hour}, context.DeadlineExceeded: {t.Context(), -time.Second}} {
		ctx, cancel := sleep.WithYieldingDeadline(c.parent, time.Now().Add(c.left))
		if got := ctx.Err(); got != want {
			t.Errorf("got %v, want %v", got, want)
		}
		cancel()
	}
}

// On one processor, a goroutine that yields at the deadline stands for a reader that waits to run.
func TestOnlyOurOwnDeadlineYields(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	for parentTimeout, want := range map[time.Duration]error{time.Hour: nil, time.Second: context.DeadlineExceeded} {
		synctest.Test(t, func(t *testing.T) {
			parent, cancelParent := context.WithTimeout(t.Context(), parentTimeout)
			defer cancelParent()
			ctx, cancel := sleep.WithYieldingDeadline(parent, time.Now().Add(time.Second))
			defer cancel()
			time.Sleep(time.Second)
			if want != nil {
				<-parent.Done()
			}
			runtime.Gosched()
			if got := ctx.Err(); got != want || !sleep.IsOver(ctx) {
				t.Errorf("below a time-out of %v: got %v, want %v and a deadline that has passed", parentTimeout, got, want)
			}
		})
	}
}

func TestParentThatCannotEndIsNotWatched(t *testing.T) {
	const runs = 100
	allocations := func(parent context.Context) float64 {
		return testing.AllocsPerRun(runs, func() {
			_, cancel := sleep.WithYieldingDeadline(parent, time.Now().Add(time.Hour))
			cancel()
		})
	}
	if got, watched := allocations(context.Background()), allocations(t.Context()); got >= watched {
		t.Errorf("got %v allocations, want fewer than the %v below a parent that can end", got, watched)
	}
}
