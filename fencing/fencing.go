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
// The resource keeps the largest token that it has seen, and refuses a write with a smaller token or
// the token 0. It must compare and write in one atomic step. doc/fencing.md has statements for SQL
// and Redis, and says how to get the token after Lock or Hold. For a resource within one process, a
// [Gate] applies the rule and returns [ErrStale].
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
