package mutex

import (
	"context"
	"iter"
	"reflect"

	"github.com/distmutex/distmutex/fencing"
	"github.com/distmutex/distmutex/mutex/internal/lease"
)

type holdScopeKey struct{}

// holdScope is the value that a context of Hold.Context or Holds.Context carries.
type holdScope struct {
	hold   *Hold  // nil if the context comes from Holds.Context
	holds  *Holds // nil if the context comes from Hold.Context
	parts  []*Hold
	done   <-chan struct{} // the Done channel of the context that carries the scope
	parent context.Context
}

// scopeOf returns the innermost scope of ctx, or nil.
func scopeOf(ctx context.Context) *holdScope {
	sc, _ := ctx.Value(holdScopeKey{}).(*holdScope)
	return sc
}

// FromContext returns the hold under which the function passed to Leased.Do, TryDo or Lead runs, so
// that the function can call Until, Wanted and Export. It works with the result of Hold.Context
// too. If locks are nested, it returns the innermost hold. It returns nil if there is no lock, or
// if the innermost lock is a Group or a Semaphore.
func FromContext(ctx context.Context) *Hold {
	if sc := scopeOf(ctx); sc != nil {
		return sc.hold
	}
	return nil
}

// HoldsFromContext returns the Holds that a context from Semaphore.Do, Group.Do or Holds.Context
// carries, as FromContext does for a Hold. It returns nil if there is no lock, or if the innermost
// lock is a single key.
func HoldsFromContext(ctx context.Context) *Holds {
	if sc := scopeOf(ctx); sc != nil {
		return sc.holds
	}
	return nil
}

// context returns a copy of ctx that carries sc, and is cancelled as soon as any hold in sc.parts
// ends. The copy hides the fencing token of an outer lock.
func (sc *holdScope) context(ctx context.Context) (context.Context, context.CancelFunc) {
	withToken := fencing.NewContext(ctx, sc.hold.Token())
	withScope := context.WithValue(withToken, holdScopeKey{}, sc)
	hctx, end := context.WithCancelCause(withScope)
	sc.done = hctx.Done()
	sc.parent = ctx

	l := &lease.Listener{Ended: end}
	if sc.holds != nil {
		l.Ended = func(why error) { end(firstLoss(why)) }
	}
	for _, h := range sc.parts {
		h.inner.Listen(l)
	}
	return hctx, func() {
		for _, h := range sc.parts {
			h.inner.StopListening(l)
		}
		end(nil)
	}
}

// enclosingHolds yields the holds that are known to cancel ctx when they end. If a call with ctx
// waited for such a hold, it could never succeed. Holds from which ctx was detached are left out,
// since a call may wait for them.
func enclosingHolds(ctx context.Context) iter.Seq[*Hold] {
	return func(yield func(*Hold) bool) {
		for ctx := ctx; ; {
			sc := scopeOf(ctx)
			if sc == nil || ctx.Err() != nil || !isCancelledBy(ctx, sc.done) {
				return
			}
			for _, h := range sc.parts {
				if !yield(h) {
					return
				}
			}
			ctx = sc.parent
		}
	}
}

// isCancelledBy reports whether ctx is known to end when done is closed.
//
// Package context can't answer that: after WithTimeout, a detached context looks like any other.
// But a standard context that ends with its parent embeds that parent, so isCancelledBy follows the
// embedded parents. A context from another package may end for any reason, so isCancelledBy follows
// it only if it shares its parent's Done channel.
func isCancelledBy(ctx context.Context, done <-chan struct{}) bool {
	for ctx.Done() != done {
		v := reflect.Indirect(reflect.ValueOf(ctx))
		parent := embeddedContext(v)
		if parent == nil || ctx.Done() == nil {
			return false // ctx is a root context, or was detached
		}
		foreign := v.Type().PkgPath() != "context"
		if foreign && parent.Done() != ctx.Done() {
			return false
		}
		ctx = parent
	}
	return true
}

func embeddedContext(v reflect.Value) context.Context {
	if v.Kind() != reflect.Struct {
		return nil
	}
	f, ok := v.Type().FieldByName("Context")
	if !ok || !f.Anonymous || f.Type != reflect.TypeFor[context.Context]() {
		return nil
	}
	field, err := v.FieldByIndexErr(f.Index)
	if err != nil {
		return nil
	}
	parent, _ := reflect.TypeAssert[context.Context](field)
	return parent
}

// checkNesting returns an error if ctx belongs to a conflicting hold of the same key. Such a
// request could never succeed: it would wait for that hold, whose end cancels ctx.
func (s *Session) checkNesting(ctx context.Context, r *request) error {
	if r.oneOfMany {
		return nil
	}
	for h := range enclosingHolds(ctx) {
		switch {
		case h.s != s || h.Key() != r.key: // h belongs to a different lock, so no conflict
		case !h.reader:
			return errNested
		case !r.opts.Reader:
			return errUpgrade
		default: // a read lock inside a read lock is allowed
		}
	}
	return nil
}
