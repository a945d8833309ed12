// Package draws limits how many tokens one call of a group or a semaphore draws at the same time,
// since a source of tokens often has a small pool of connections. Package mutex knows which keys
// belong to one call, and package fencing draws the tokens.
package draws

import (
	"context"
	"errors"
	"sync"
	"time"
)

const maxConcurrent = 16

// ErrPostponed says that the store has granted the key, but the call's other keys have kept the
// source busy, so no token was drawn. A repeat of the request would not help: it needs a new term.
var ErrPostponed = errors.New("no token was drawn, since the source is busy with other keys of the call")

// ErrTooLate says that the term of a lease was over before its token came.
var ErrTooLate = errors.New("the lease was not valid any more, and still had no token")

// Turns has an element for each draw of one call that is in progress.
type Turns chan struct{}

// NewTurns returns the Turns of a new call.
func NewTurns() Turns { return make(Turns, maxConcurrent) }

// Key connects the draws for one key with their call. The zero Key has no limit.
type Key struct {
	Turns     Turns
	OnBegin   func()      // if set, it is called before a draw waits for its turn
	OnFailure func(error) // if set, it is called if the source gives no token
}

type contextKey struct{}

// With returns a context for the requests of k.
func With(ctx context.Context, k Key) context.Context { return context.WithValue(ctx, contextKey{}, k) }

// From returns the Key from With, or else the zero Key.
func From(ctx context.Context) Key {
	k, _ := ctx.Value(contextKey{}).(Key)
	return k
}

// Begin waits for a turn until ctx ends, or fails with ErrPostponed if none is free by the time latest.
// The turn lasts until end is called, but not beyond expiry, so that draws that hang don't stop the
// call for ever.
func (k Key) Begin(ctx context.Context, latest, expiry time.Time) (end func(), _ error) {
	if k.OnBegin != nil {
		k.OnBegin()
	}
	if k.Turns == nil {
		return func() {}, nil
	}
	select {
	case k.Turns <- struct{}{}:
	default:
		select {
		case k.Turns <- struct{}{}:
		case <-time.After(time.Until(latest)):
			return nil, ErrPostponed
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	leave := sync.OnceFunc(func() { <-k.Turns })
	if err := ctx.Err(); err != nil { // the turn came from a draw that was cancelled too
		leave()
		return nil, err
	}
	expired := time.AfterFunc(time.Until(expiry), leave)
	return func() { expired.Stop(); leave() }, nil
}
