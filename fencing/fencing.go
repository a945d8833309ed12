// Package fencing protects a resource from a holder that has lost its lock and does not know it
// yet.
//
// Most programs need only [FromContext], which returns the [Token] of the current hold. The holder
// sends that token with each write:
//
//	err := m.Do(ctx, func(ctx context.Context) error {
//		token, _ := fencing.FromContext(ctx)
//		return save(ctx, balance, token)
//	})
//
// After Hold, the handle's method Token returns the token. After Lock, call m.Current().Token().
// Use the call that matches how you took the lock. The wrong call usually returns 0, so the resource
// has to refuse the token 0. Within another lock's Do, FromContext after Lock gives that lock's token.
//
// The resource stores the largest token as durably as its data, and refuses a write with a smaller
// token. It must compare and write in one atomic step. In SQL:
//
//	UPDATE account SET balance = $1, token = $2 WHERE id = $3 AND token <= $2 AND $2 > 0
//
// If no row matches, a later holder has already written, or the token is 0. MySQL counts changed
// rows instead of matching rows; doc/fencing.md has a statement for it. For a resource within one
// process, a [Gate] applies the rule and returns [ErrStale].
//
// # Why a lock is not enough
//
// A process can be paused between its last check of the lock and its write, and wake up after
// another process has got the lock. But every hold has a larger token than all earlier holds of its
// key, so the resource can recognise the late write (M. Kleppmann, "How to do distributed locking",
// 2016).
//
// # For specialists
//
// The backends of distmutex issue tokens themselves. [Middleware], [Source] and [Counter] are for a
// backend without tokens, or for several backends that guard one resource. [NewContext] is for code
// that receives a token from another process and passes it on.
package fencing

import (
	"context"

	"github.com/distmutex/distmutex/backend"
)

// Token orders the holds of one key. Zero means not fenced.
type Token = backend.Token

type contextKey struct{}

// NewContext returns a context that carries token to the code that uses the resource.
func NewContext(ctx context.Context, token Token) context.Context {
	return context.WithValue(ctx, contextKey{}, token)
}

// FromContext returns the token that ctx carries. It returns false if there is none, or if it is
// zero and would fence nothing.
func FromContext(ctx context.Context) (Token, bool) {
	token, _ := ctx.Value(contextKey{}).(Token)
	return token, token != 0
}
