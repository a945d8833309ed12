package lazy

import (
	"context"
	"time"
)

// Watch is a function that waits for the end of a context.
type Watch struct {
	lazy  *Context    // nil: stop alone watches the context
	stop  func() bool // of context.AfterFunc; nil: the parent never ends
	timer *time.Timer // nil: there is no deadline but the parent's
}

// AfterFunc is like context.AfterFunc, and just as prompt. But it watches each reason for the end of
// a lazy context by itself, so the ordinary context is not created. It may call f once for each reason.
// The caller must call Stop once.
func AfterFunc(ctx context.Context, f func()) Watch {
	ctx = withoutValues(ctx)
	c, ok := ctx.(*Context)
	if !ok {
		return Watch{stop: context.AfterFunc(ctx, f)}
	}
	left := time.Until(c.deadline)
	if !c.deadline.IsZero() && left <= 0 || !c.setWatcher(f) {
		return Watch{stop: context.AfterFunc(ctx, f)}
	}
	w := Watch{lazy: c}
	if c.parent.Done() != nil {
		w.stop = context.AfterFunc(c.parent, f)
	}
	if !c.deadline.IsZero() {
		w.timer = time.AfterFunc(left, f)
	}
	return w
}

// Stop reports whether it has kept the function from being called. If not, the context has ended.
func (w Watch) Stop() bool {
	stopped := w.stop == nil || w.stop()
	if w.lazy == nil {
		return stopped
	}
	stopped = (w.timer == nil || w.timer.Stop()) && stopped
	if stopped = w.lazy.clearWatcher() && stopped; !stopped {
		<-w.lazy.Done() // an ordinary context that was created meanwhile may end a moment later
	}
	return stopped
}

// setWatcher declines if the context has a watcher already, was cancelled, or is lazy no more.
func (c *Context) setWatcher(f func()) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.watcher != nil || c.cause != nil || c.made != nil {
		return false
	}
	c.watcher = f
	return true
}

// clearWatcher reports whether Cancel has not called the watcher.
func (c *Context) clearWatcher() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	waiting := c.watcher != nil
	c.watcher = nil
	return waiting
}
