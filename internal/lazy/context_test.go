package lazy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/internal/sleep"
)

var errCause = errors.New("why")

// A Context must report the same error and cause as an ordinary context, whether or not Done was
// called before it ended.
func TestContextEndsLikeAnOrdinaryContext(t *testing.T) {
	for name, tc := range map[string]struct {
		end        func(c *Context, parent context.CancelCauseFunc)
		err, cause error
	}{
		"Cancel":       {func(c *Context, _ context.CancelCauseFunc) { c.Cancel(nil) }, context.Canceled, context.Canceled},
		"first cause":  {func(c *Context, _ context.CancelCauseFunc) { c.Cancel(errCause); c.Cancel(nil) }, context.Canceled, errCause},
		"its parent":   {func(_ *Context, parent context.CancelCauseFunc) { parent(errCause) }, context.Canceled, errCause},
		"its deadline": {func(*Context, context.CancelCauseFunc) { time.Sleep(time.Second) }, context.DeadlineExceeded, context.DeadlineExceeded},
	} {
		for _, awaited := range []bool{false, true} {
			t.Run(fmt.Sprint(name, ", awaited ", awaited), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					parent, cancel := context.WithCancelCause(t.Context())
					defer cancel(nil)
					c := WithDeadline(parent, time.Now().Add(time.Second))
					all := []context.Context{c}
					if awaited {
						child, cancel := context.WithCancel(c)
						defer cancel()
						all = append(all, child)
					}
					if err := c.Err(); err != nil {
						t.Fatalf("before its end: %v", err)
					}
					tc.end(c, cancel)
					synctest.Wait()
					for _, ctx := range all {
						if cause := context.Cause(ctx); cause != tc.cause || ctx.Err() != tc.err {
							t.Fatalf("%v because of %v, want %v because of %v", ctx.Err(), cause, tc.err, tc.cause)
						}
						<-ctx.Done()
					}
				})
			})
		}
	}
}

func TestCatchUpDefersOnlyADeadlineThatNobodyHasSeen(t *testing.T) {
	for name, tc := range map[string]struct {
		before func(c *Context, cancelParent context.CancelFunc)
		want   error
	}{
		"unseen":       {func(*Context, context.CancelFunc) {}, nil},
		"seen":         {func(c *Context, _ context.CancelFunc) { _ = c.Err() }, context.DeadlineExceeded},
		"cancelled":    {func(c *Context, _ context.CancelFunc) { c.Cancel(nil) }, context.Canceled},
		"parent ended": {func(_ *Context, cancelParent context.CancelFunc) { cancelParent() }, context.Canceled},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				parent, cancelParent := context.WithCancel(t.Context())
				defer cancelParent()
				deadline := time.Now().Add(time.Second)
				c := WithDeadline(parent, deadline)
				defer c.Cancel(nil)
				if CatchUp(c); !Is(c) {
					t.Fatal("a context was made before the deadline")
				}
				time.Sleep(2 * time.Second)
				tc.before(c, cancelParent)

				CatchUp(c)
				if got := c.Err(); got != tc.want {
					t.Errorf("got %v, want %v", got, tc.want)
				}
				time.Sleep(2 * time.Millisecond)
				if got, want := c.Err(), cmp.Or(tc.want, context.DeadlineExceeded); got != want {
					t.Errorf("a moment later: got %v, want %v", got, want)
				}
				if got, _ := c.Deadline(); !got.Equal(deadline) {
					t.Errorf("the deadline moved by %v", got.Sub(deadline))
				}
			})
		})
	}
}

func TestEarliestDeadlineWins(t *testing.T) {
	soon, later := time.Now().Add(time.Hour), time.Now().Add(2*time.Hour)
	for i, c := range []*Context{
		WithCancel(WithDeadline(t.Context(), soon)),
		WithDeadline(WithDeadline(t.Context(), soon), later),
		WithDeadline(WithDeadline(t.Context(), later), soon),
	} {
		if got, ok := c.Deadline(); !ok || !got.Equal(soon) {
			t.Errorf("%d: %v, %v; want %v", i, got, ok, soon)
		}
	}
	if got, ok := WithCancel(t.Context()).Deadline(); ok {
		t.Errorf("without a deadline: %v", got)
	}
}

func TestContextStaysLazyWithoutDone(t *testing.T) {
	type key struct{}
	c := WithDeadline(context.WithValue(t.Context(), key{}, 7), time.Now().Add(time.Hour))
	if c.Err() != nil || c.Value(key{}) != 7 {
		t.Errorf("error %v, value %v", c.Err(), c.Value(key{}))
	}
	if c.Cancel(nil); c.ordinary != nil {
		t.Error("a context was made")
	}
}

// A busy quorum calls Done for each request to each node.
func TestDoneCostsNoMoreThanOneYieldingContext(t *testing.T) {
	const runs = 100
	deadline := time.Now().Add(time.Hour)
	want := testing.AllocsPerRun(runs, func() {
		ctx, cancel := sleep.WithYieldingDeadline(t.Context(), deadline)
		ctx.Done()
		cancel()
	})
	want++ // the Context itself
	got := testing.AllocsPerRun(runs, func() {
		c := WithDeadline(t.Context(), deadline)
		c.Done()
		c.Cancel(nil)
	})
	if got > want {
		t.Errorf("got %v allocations, want at most %v", got, want)
	}
}

func TestPrintingReadsNoField(t *testing.T) {
	c := WithCancel(t.Context())
	go c.Cancel(nil)
	if got := fmt.Sprint(c); got != "lazy.Context" {
		t.Errorf("it is printed as %s", got)
	}
}

func TestValueContextStaysLazyOnlyWithKeep(t *testing.T) {
	type key struct{}
	c := WithCancel(t.Context())
	defer c.Cancel(nil)
	hidden := context.WithValue(c, key{}, 1)
	once := Keep(c, hidden)
	twice := Keep(once, context.WithValue(once, key{}, 2))
	if !Is(c) || !Is(twice) || Is(hidden) || Is(t.Context()) || twice.Value(key{}) != 2 {
		t.Errorf("lazy %v, kept %v, hidden %v, ordinary %v, value %v", Is(c), Is(twice), Is(hidden), Is(t.Context()), twice.Value(key{}))
	}
	c.Done()
	if Is(c) || Is(twice) || c.Err() != nil {
		t.Errorf("after Done: lazy %v, kept %v, error %v", Is(c), Is(twice), c.Err())
	}
}
