package cas

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/distmutex/distmutex/backend"
)

// List implements [backend.Lister]. It writes no record, and includes holds that were never
// described. If the store is no [Scanner], the error is errors.ErrUnsupported.
func (b *Backend) List(ctx context.Context, prefix string) ([]backend.Listing, error) {
	if err := backend.ValidatePrefix(prefix); err != nil {
		return nil, err
	}
	c := b.call("list", prefix)
	scanner, ok := b.store.(Scanner)
	if !ok {
		return nil, &backend.Error{Op: c.op, Key: prefix, Node: b.opts.Name, Err: errors.ErrUnsupported}
	}
	if err := ctx.Err(); err != nil {
		return nil, c.fail(ctx, err)
	}
	var all []backend.Listing
	err := scanner.Scan(ctx, prefix, func(key string, e Entry) error {
		s, err := b.stateOf(key, e)
		if err != nil {
			return inRecord(key, err)
		}
		if !s.held() {
			return nil
		}
		seen, err := b.call(c.op, key).inspect(ctx, s)
		all = append(all, backend.Listing{Key: key, Inspection: seen})
		return err
	})
	if err != nil {
		return nil, c.fail(ctx, err)
	}
	slices.SortStableFunc(all, func(a, b backend.Listing) int { return strings.Compare(a.Key, b.Key) })
	return slices.CompactFunc(all, func(a, b backend.Listing) bool { return a.Key == b.Key }), nil
}
