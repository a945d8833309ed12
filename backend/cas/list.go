package cas

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/distmutex/distmutex/backend"
)

// List implements [backend.Lister]. It writes no record, and includes holds that were never
// described. If the store is no [Scanner] or [Pager], the error is
// errors.ErrUnsupported.
func (b *Backend) List(ctx context.Context, prefix string) ([]backend.Listing, error) {
	if err := backend.ValidatePrefix(prefix); err != nil {
		return nil, err
	}
	c := b.call("list", prefix)
	if !b.scans() {
		return nil, &backend.Error{Op: c.op, Key: prefix, Node: b.opts.Name, Err: errors.ErrUnsupported}
	}
	if err := ctx.Err(); err != nil {
		return nil, c.fail(ctx, err)
	}
	var all []backend.Listing
	err := b.scan(ctx, PageQuery{Prefix: prefix, Owned: true}, func(key string, e Entry) error {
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
	}, func(string) error { return nil })
	if err != nil {
		return nil, c.fail(ctx, err)
	}
	slices.SortStableFunc(all, func(a, b backend.Listing) int { return strings.Compare(a.Key, b.Key) })
	return slices.CompactFunc(all, func(a, b backend.Listing) bool { return a.Key == b.Key }), nil
}

func (b *Backend) scans() bool {
	_, scans := b.store.(Scanner)
	_, pages := b.store.(Pager)
	return scans || pages
}

var errSameCursor = errors.New("the store returned a page whose Next is its own cursor")

// scan calls visit for the records that q selects, and between for the cursor between two pages. A
// Scanner has one page, and knows only q.Prefix.
func (b *Backend) scan(ctx context.Context, q PageQuery, visit func(string, Entry) error, between func(cursor string) error) error {
	pager, ok := b.store.(Pager)
	if !ok {
		return b.store.(Scanner).Scan(ctx, q.Prefix, visit)
	}
	var unreadable error
	for {
		var page Page
		err := b.request(ctx, func(ctx context.Context) (err error) {
			page, err = pager.Page(ctx, q)
			return err
		})
		if err != nil {
			return err
		}
		for key, e := range page.Entries {
			if err := visit(key, e); err != nil {
				return err
			}
		}
		switch unreadable = cmp.Or(unreadable, page.Unreadable); page.Next {
		case "":
			return unreadable
		case q.Cursor:
			return errSameCursor
		}
		if err := between(page.Next); err != nil {
			return err
		}
		q.Cursor = page.Next
	}
}
