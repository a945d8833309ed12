package cas

import (
	"cmp"
	"context"
	"errors"
	"time"
)

func (b *Backend) canScan() bool {
	_, scans := b.store.(Scanner)
	_, pages := b.store.(Pager)
	return scans || pages
}

// scan calls visit for each record that q selects. Between two pages, it passes the next page's
// cursor to the function between. A Scanner counts as having one page, and uses only q.Prefix.
func (b *Backend) scan(ctx context.Context, q PageQuery, visit func(string, Entry) error, between func(cursor string) error) error {
	pager, ok := b.store.(Pager)
	if !ok {
		return b.store.(Scanner).Scan(ctx, q.Prefix, visit)
	}
	var unreadable error
	for {
		var page Page
		err := b.request(ctx, time.Now(), func(ctx context.Context) (err error) {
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
		unreadable = cmp.Or(unreadable, page.Unreadable)
		switch page.Next {
		case "":
			return unreadable
		case q.Cursor:
			return errors.New("the store returned a page whose Next is its own cursor")
		}
		if err := between(page.Next); err != nil {
			return err
		}
		q.Cursor = page.Next
	}
}
