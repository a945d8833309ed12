package lazy

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/internal/receipt"
)

// Each of two watchers is called at the moment of the end, unless it was stopped before.
func TestAfterFunc(t *testing.T) {
	for name, end := range map[string]func(c *Context, parent context.CancelFunc){
		"Cancel":       func(c *Context, _ context.CancelFunc) { c.Cancel(nil) },
		"its parent":   func(_ *Context, parent context.CancelFunc) { parent() },
		"its deadline": func(*Context, context.CancelFunc) { time.Sleep(time.Second) },
	} {
		for _, when := range []string{"before the watch", "during the watch", "after Stop"} {
			t.Run(fmt.Sprint(name, " ", when), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					parent, cancel := context.WithCancel(t.Context())
					defer cancel()
					c := WithDeadline(parent, time.Now().Add(time.Second))
					endIf := func(now string) {
						if now == when {
							end(c, cancel)
						}
						synctest.Wait()
					}
					var called [2]atomic.Bool
					endIf("before the watch")
					first := AfterFunc(c, func() { called[0].Store(true) })
					second := AfterFunc(c, func() { called[1].Store(true) })
					endIf("during the watch")
					stopped := [2]bool{first.Stop(), second.Stop()}
					endIf("after Stop")
					for i := range called {
						if want := when == "after Stop"; stopped[i] != want || called[i].Load() == want {
							t.Errorf("watcher %d: stopped %t, called %t", i, stopped[i], called[i].Load())
						}
					}
				})
			})
		}
	}
}

func TestAfterFuncKeepsAContextLazy(t *testing.T) {
	c := WithDeadline(t.Context(), time.Now().Add(time.Hour))
	for _, ctx := range []context.Context{c, c, receipt.New(c)} {
		if !AfterFunc(ctx, func() {}).Stop() || c.made != nil {
			t.Fatalf("the watch was not stopped, or has created %v", c.made)
		}
	}
}
