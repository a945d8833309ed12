package mutex

import (
	"context"
	"time"

	"github.com/distmutex/distmutex/fencing"
	"github.com/distmutex/distmutex/internal/lazy"
)

type holdKey struct{}

// FromContext returns the hold under which a function of Leased.Do, TryDo or Lead runs, for its
// Until, Wanted and Export. It works with the result of Hold.Context too. Of nested locks it is
// the innermost one. It is nil if there is none, or if that is a Group or a Semaphore.
func FromContext(ctx context.Context) *Hold {
	h, _ := ctx.Value(holdKey{}).(*Hold)
	return h
}

// withHold returns a context that carries h and its token. Nil hides those of an outer lock.
func withHold(ctx context.Context, h *Hold) context.Context {
	return context.WithValue(fencing.NewContext(ctx, h.Token()), holdKey{}, h)
}

// untilClosed returns a context for calls of the backend that ends with the caller's, and when
// the session is closed. The gate knows how to end it: that is much cheaper than
// context.AfterFunc, and one caller at a time has passed.
func (c *lockCall) untilClosed() *lazy.Context {
	ctx := lazy.WithCancel(c.ctx)
	c.s.mu.Lock()
	defer c.s.mu.Unlock()
	c.gate.backendCtx = ctx
	if c.s.closed.Load() {
		ctx.Cancel(ErrClosed)
	}
	return ctx
}

// grace is how long a release waits for its answer though the caller's context has ended.
const grace = time.Second

// withGrace returns a context for work that has to be done even if ctx has ended. It has the
// values of ctx, and ends when ctx has ended and grace has passed since begun; after most at the
// latest.
func withGrace(ctx context.Context, begun time.Time, most time.Duration) (context.Context, context.CancelFunc) {
	if ctx.Done() == nil {
		c := lazy.WithDeadline(ctx, begun.Add(most))
		return c, func() { c.Cancel(nil) }
	}
	c := lazy.WithDeadline(context.WithoutCancel(ctx), begun.Add(most))
	stop := context.AfterFunc(ctx, func() {
		if left := grace - time.Since(begun); left > 0 {
			time.AfterFunc(left, func() { c.Cancel(nil) })
		} else {
			c.Cancel(nil)
		}
	})
	return c, func() {
		stop()
		c.Cancel(nil)
	}
}
