// Package repair lets a backend ask a session to repeat a Park, or to release the parked lease.
// (Park keeps a key locked without renewals.)
//
// Backends use backend.RepeatPark and ReleaseAfterPark, which say why. Published modules import this
// package, so its exported names must not change.
package repair

import (
	"context"
	"sync/atomic"
	"time"
)

type contextKey struct{}

// Request collects what the backends ask of the session during one Park. The zero value asks for
// nothing.
type Request struct {
	after   atomic.Int64
	release atomic.Bool
}

// Context returns a copy of ctx through which Ask and ReleaseOnTime reach r.
func (r *Request) Context(ctx context.Context) context.Context {
	return context.WithValue(ctx, contextKey{}, r)
}

// After returns the shortest delay that was passed to Ask, or zero if Ask was not called.
func (r *Request) After() time.Duration { return time.Duration(r.after.Load()) }

// Release reports whether ReleaseOnTime was called.
func (r *Request) Release() bool { return r.release.Load() }

// ReleaseOnTime asks the caller of a Park to release the lease when its MinHold ends, since the
// park may end late. Like Ask, it may be called concurrently, and does nothing if the caller is not
// a session.
func ReleaseOnTime(ctx context.Context) {
	if r, ok := ctx.Value(contextKey{}).(*Request); ok {
		r.release.Store(true)
	}
}

// Ask asks the caller of a Park to repeat it after d, which must be positive. It may be called
// concurrently, and does nothing if the caller is not a session.
func Ask(ctx context.Context, d time.Duration) {
	r, ok := ctx.Value(contextKey{}).(*Request)
	for ok {
		if old := r.after.Load(); old != 0 && old <= int64(d) || r.after.CompareAndSwap(old, int64(d)) {
			return
		}
	}
}
