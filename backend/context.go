package backend

import (
	"context"
	"time"

	"github.com/distmutex/distmutex/internal/receipt"
	"github.com/distmutex/distmutex/internal/repair"
	"github.com/distmutex/distmutex/internal/willwait"
)

// This file has what a session and a backend tell each other beside the lease. It travels in the context of
// a call, so it passes every layer that keeps the context's values.

// Receipt tells the caller of a Release that the lease was gone before the call, so that Unlock and Do can
// report the loss. Release itself has to return nil for a free key, since any layer may repeat the call.
//
// The zero Receipt ignores NoteGone. Its methods may be called concurrently.
type Receipt struct{ r *receipt.Receipt }

// BeginRelease returns the receipt of a Release. A backend calls it once in each Release, before it sends
// anything. The result is zero if the caller wants no receipt, or if a layer is repeating the call.
func BeginRelease(ctx context.Context) Receipt { return Receipt{receipt.Begin(ctx)} }

// NoteGone records that the store did not have the lease. Call it only if no request of this Release can
// have freed the key, not even a copy that a client library has sent by itself.
func (r Receipt) NoteGone() { r.r.NoteGone() }

// WithReceipt returns the context for one Release, and its receipt. A backend that is made of others gives
// each of them such a context, and decides from their receipts whether its own lease was gone.
func WithReceipt(ctx context.Context) (context.Context, Receipt) {
	r := receipt.New(ctx)
	return r, Receipt{r}
}

// Gone reports whether the backend was called exactly once, and has called NoteGone.
func (r Receipt) Gone() bool { return r.r != nil && r.r.Gone() }

// RepeatPark asks the session that has called Park with ctx to repeat that call after d. It is for a store
// that may forget a park, such as a quorum whose nodes restart. Otherwise a session parks only once.
//
// It may be called concurrently until Park returns, and the shortest d counts. It does nothing if d is not
// positive, or if the caller is no session.
func RepeatPark(ctx context.Context, d time.Duration) {
	if d > 0 {
		repair.Ask(ctx, d)
	}
}

// ReleaseAfterPark asks the session that has called Park with ctx to release the lease when its MinHold
// ends. It is for a store whose parks may end late, and is called as [RepeatPark] is.
func ReleaseAfterPark(ctx context.Context) { repair.ReleaseOnTime(ctx) }

// WillWait reports whether the reader that has called Acquire with ctx goes on with Wait if it is refused.
// A backend on which readers compete for a write can then refuse early: Wait uses up no term, and a slow
// Acquire is taken for an outage. It is false for writers.
func WillWait(ctx context.Context) bool { return willwait.IsMarked(ctx) }
