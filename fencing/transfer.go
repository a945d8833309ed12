package fencing

import (
	"context"

	"github.com/distmutex/distmutex/backend"
)

// Transfer implements backend.Transferrer. The new holder has a token from the source.
func (l *layer) Transfer(ctx context.Context, from, to backend.Lease) (backend.Lease, error) {
	to = to.Started()
	got, err := l.stack.Transfer(ctx, bare(from), bare(to))
	if err != nil {
		return bare(got), err
	}
	l.holds.forget(from)
	to.Token = max(to.Token, from.Token+1)
	return l.grant(ctx, "transfer", to, got)
}
