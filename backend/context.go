package backend

import (
	"context"
	"time"

	"github.com/distmutex/distmutex/internal/receipt"
	"github.com/distmutex/distmutex/internal/repair"
	"github.com/distmutex/distmutex/internal/willwait"
)

// This file declares the information that a session and a backend exchange in addition to the
// lease. It travels in the context of a call, so it passes through every layer that keeps the
// context's values.

// Receipt tells the caller of a Release that the lease was gone before the call, so that Unlock and
// Do can report the loss. Release itself has to return nil for a free key, since any layer may
// repeat the call.
//
// The zero Receipt ignores NoteGone. Its methods may be called concurrently.
type Receipt struct{ r *receipt.Receipt }

// BeginRelease returns the receipt of a Release. A backend calls it once in each Release, before it
// sends anything. The result is zero if the caller wants no receipt, or if a layer is repeating the
// call.
func BeginRelease(ctx context.Context) Receipt { return Receipt{receipt.Begin(ctx)} }

// NoteGone records that the store did not have the lease. Call it only if you are sure that this
// Release has not freed the key itself, through an earlier request or through a duplicate that a
// client library has sent.
func (r Receipt) NoteGone() { r.r.NoteGone() }

// WithReceipt returns the context for one Release, and its receipt. A backend that combines other
// backends gives each of them such a context, and decides from their receipts whether its own lease
// was gone.
func WithReceipt(ctx context.Context) (context.Context, Receipt) {
	r := receipt.New(ctx)
	return r, Receipt{r}
}

// Gone reports whether the backend was called exactly once, and has called NoteGone.
func (r Receipt) Gone() bool { return r.r != nil && r.r.Gone() }

// RepeatPark asks the session that has called Park with ctx to repeat that call after d. It is for
// a store that may forget a park, such as a quorum whose nodes restart. Otherwise a session parks
// only once.
//
// RepeatPark may be called concurrently until Park returns, and the shortest d wins. It does
// nothing if d is not positive, or if Park was not called by a session.
func RepeatPark(ctx context.Context, d time.Duration) {
	if d > 0 {
		repair.Ask(ctx, d)
	}
}

// ReleaseAfterPark asks the session that has called Park with ctx to release the lease when its
// MinHold ends. It is for a store whose parks may end late. The rules for calling it are the same
// as for [RepeatPark].
func ReleaseAfterPark(ctx context.Context) { repair.ReleaseOnTime(ctx) }

// WillWait reports whether the reader that has called Acquire with ctx will call Wait if it is
// refused. It returns false for writers.
//
// If the writes of readers can conflict in the store, the backend may refuse such a reader early,
// and let it keep trying in Wait. That has two advantages: a slow Acquire would look like an
// outage, and the time spent in Wait does not use up the lease's term.
func WillWait(ctx context.Context) bool { return willwait.In(ctx) }
