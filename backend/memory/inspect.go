package memory

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/distmutex/distmutex/backend"
)

var (
	_ backend.Inspector = (*Backend)(nil)
	_ backend.Describer = (*Backend)(nil)
	_ backend.Lister    = (*Backend)(nil)
)

// description is what a holder has stored about itself with Describe or Park. It includes the
// holder's token, since a session can pass one lease among its goroutines, each with a different
// token.
type description struct {
	token backend.Token
	backend.Holder
}

// Inspect returns who holds a key, and how many wait for it.
func (b *Backend) Inspect(ctx context.Context, key string) (backend.Inspection, error) {
	if err := checkCall(ctx, "inspect", key, backend.ValidateKey(key)); err != nil {
		return backend.Inspection{}, err
	}
	s := b.lockShard(key)
	defer s.mu.Unlock()
	h, now := b.currentHold(s, key)
	if h == nil {
		return backend.Inspection{}, nil
	}
	return h.inspection(now), nil
}

// List returns every held key that begins with prefix, described or not.
func (b *Backend) List(ctx context.Context, prefix string) ([]backend.Listing, error) {
	if err := checkCall(ctx, "list", prefix, backend.ValidatePrefix(prefix)); err != nil {
		return nil, err
	}
	var all []backend.Listing
	for i := range b.shards {
		s := &b.shards[i]
		s.mu.Lock()
		for key := range s.holds {
			if !strings.HasPrefix(key, prefix) {
				continue
			}
			if h, now := b.currentHold(s, key); h != nil {
				all = append(all, backend.Listing{Key: key, Inspection: h.inspection(now)})
			}
		}
		s.mu.Unlock()
	}
	slices.SortFunc(all, func(a, b backend.Listing) int { return strings.Compare(a.Key, b.Key) })
	return all, nil
}

func (h *hold) inspection(now time.Duration) backend.Inspection {
	h.dropExpiredReaders(now)
	seen := backend.Inspection{
		Held: true, Revoked: h.revoked, Parked: now < h.parkEnd,
		Token: h.reportedToken(), Left: h.expiry() - now, Waiting: h.queue.Len(), Readers: len(h.readers),
	}
	if h.description != nil {
		seen.Holder = new(h.description.Holder)
	}
	return seen
}

// reportedToken returns the token that Inspect reports and Revoke expects.
func (h *hold) reportedToken() backend.Token {
	if h.description != nil {
		return h.description.token
	}
	return h.token
}

// Describe stores who holds a lease, until the lease ends. It stores nothing for a reader.
func (b *Backend) Describe(ctx context.Context, held backend.Lease, by backend.Holder) error {
	if err := checkCall(ctx, "describe", held.Key, held.Validate()); err != nil {
		return err
	}
	s := b.lockShard(held.Key)
	defer s.mu.Unlock()
	switch h, now := b.currentHold(s, held.Key); {
	case h != nil && h.ownedBy(held.Owner):
		h.description = &description{held.Token, by.Clone()}
	case h == nil || !h.hasReader(held.Owner, now):
		return callError("describe", held.Key, backend.ErrLost)
	}
	return nil
}
