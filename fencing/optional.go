package fencing

import (
	"context"

	"github.com/distmutex/distmutex/backend"
)

// Inspect implements backend.Inspector. It reports the token from the holder's description, the
// only place where the backend stores the layer's token. Without a description, the token is zero
// unless readers hold the key through this layer.
func (l *layer) Inspect(ctx context.Context, key string) (backend.Inspection, error) {
	seen, err := l.stack.Inspect(ctx, key)
	return l.withLayerToken(key, seen), err
}

// List implements backend.Lister. It reports the same tokens as Inspect.
func (l *layer) List(ctx context.Context, prefix string) ([]backend.Listing, error) {
	all, err := l.stack.List(ctx, prefix)
	for i := range all {
		all[i].Inspection = l.withLayerToken(all[i].Key, all[i].Inspection)
	}
	return all, err
}

// withLayerToken replaces the backend's token in seen with the layer's token, or with zero if that
// is unknown. If seen has a Holder, the token comes from the holder's description and is already
// the layer's, so it stays.
func (l *layer) withLayerToken(key string, seen backend.Inspection) backend.Inspection {
	if seen.Holder == nil {
		seen.Token, _ = l.holds.sharedToken(key, seen.Token)
	}
	return seen
}

// Describe implements backend.Describer.
func (l *layer) Describe(ctx context.Context, held backend.Lease, by backend.Holder) error {
	return l.stack.Describe(ctx, held, by)
}

// Transfer implements backend.Transferrer. The new holder gets its token from the layer's Source.
func (l *layer) Transfer(ctx context.Context, from, to backend.Lease) (backend.Lease, error) {
	to = to.Started()
	got, err := l.stack.Transfer(ctx, withoutTokens(from), withoutTokens(to))
	if err != nil {
		return withoutTokens(got), err
	}
	l.holds.forget(from)
	to.Token = max(to.Token, from.Token+1)
	return l.assignToken(ctx, "transfer", to, got)
}
