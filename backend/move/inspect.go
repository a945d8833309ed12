package move

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// Inspect implements [backend.Inspector]. If the stores have different holders, it reports the
// holder that has described itself, or else the holder in the old store.
func (b *Backend) Inspect(ctx context.Context, key string) (backend.Inspection, error) {
	seen, errs := askBoth(b, func(s memberStore) (backend.Inspection, error) { return s.Inspect(ctx, key) })
	if err := decisiveError(errs); err != nil {
		return backend.Inspection{}, err
	}
	return mergeInspections(seen[0], seen[1]), nil
}

// askBoth is like callBoth, for a call with a result.
func askBoth[T any](b *Backend, f func(memberStore) (T, error)) (results [2]T, errs [2]error) {
	errs = b.callBoth(func(i int, s memberStore) (err error) {
		results[i], err = f(s)
		return err
	})
	return results, errs
}

// mergeInspections returns the state of a key from its states in the old and the new store.
func mergeInspections(a, b backend.Inspection) backend.Inspection {
	if detailScore(b) > detailScore(a) {
		a, b = b, a
	}
	if b.Held && b.Parked == a.Parked && b.Revoked == a.Revoked {
		a.Left = max(a.Left, b.Left)
	}
	a.Endless = a.Endless || b.Endless
	a.Leftovers += b.Leftovers
	a.WaitingReaders += b.WaitingReaders
	a.Readers = max(a.Readers, b.Readers)
	if a.Waiting < 0 || b.Waiting < 0 {
		a.Waiting = -1
	} else {
		a.Waiting += b.Waiting
	}
	return a
}

// detailScore returns a larger number for an inspection that says more about the holder.
func detailScore(s backend.Inspection) (n int) {
	for _, has := range []bool{s.Held, !s.Revoked, s.Holder != nil, !s.Parked, s.Leftovers > 0} {
		n *= 2
		if has {
			n++
		}
	}
	return n
}

// List implements [backend.Lister].
func (b *Backend) List(ctx context.Context, prefix string) ([]backend.Listing, error) {
	lists, errs := askBoth(b, func(s memberStore) ([]backend.Listing, error) { return s.List(ctx, prefix) })
	if err := decisiveError(errs); err != nil {
		return nil, err
	}
	byKey := make(map[string]backend.Listing)
	for _, l := range slices.Concat(lists[0], lists[1]) {
		if old, ok := byKey[l.Key]; ok {
			l.Inspection = mergeInspections(old.Inspection, l.Inspection)
		}
		byKey[l.Key] = l
	}
	return slices.SortedFunc(maps.Values(byKey), func(a, b backend.Listing) int { return cmp.Compare(a.Key, b.Key) }), nil
}

// Describe implements [backend.Describer].
func (b *Backend) Describe(ctx context.Context, held backend.Lease, by backend.Holder) error {
	return decisiveError(b.callBoth(func(_ int, s memberStore) error { return s.Describe(ctx, s.withOwnTicket(held), by) }))
}

// Revoke implements [backend.Revoker]. It revokes the hold in each store where that hold exists.
func (b *Backend) Revoke(ctx context.Context, key string, token backend.Token) (time.Duration, error) {
	left, errs := askBoth(b, func(s memberStore) (time.Duration, error) { return s.Revoke(ctx, key, token) })
	for i, s := range b.stores {
		if errors.Is(errs[i], backend.ErrLost) && errs[1-i] == nil {
			left[i], errs[i] = s.revokeReaders(ctx, key)
		}
		if errors.Is(errs[i], backend.ErrLost) && !errors.Is(errs[1-i], backend.ErrLost) {
			errs[i] = nil
		}
	}
	if err := decisiveError(errs); err != nil {
		return 0, err
	}
	return max(left[0], left[1]), nil
}

// revokeReaders revokes the key's readers in this store, after a Revoke that only the other store
// has accepted. It is needed because the stores give readers different tokens. It returns ErrLost
// if it finds no readers.
func (s memberStore) revokeReaders(ctx context.Context, key string) (time.Duration, error) {
	seen, err := s.Inspect(ctx, key)
	if err != nil || seen.Readers == 0 {
		return 0, backend.ErrLost
	}
	return s.Revoke(ctx, key, seen.Token)
}
