package mutex

import (
	"context"

	"github.com/distmutex/distmutex/backend"
)

// List returns the locks whose keys begin with prefix and that are held, parked or revoked, by
// any process, sorted by key. The prefix is plain text and may be empty. Like [Session.Inspect],
// List is for an operator: the answer may be outdated when it arrives.
//
// A backend may leave out holds that are less than a second old, and those of other libraries.
// The error is errors.ErrUnsupported if the backend can't list (backend.Lister).
func (s *Session) List(ctx context.Context, prefix string) ([]backend.Listing, error) {
	if s.closed() {
		return nil, withKey("list", prefix, ErrClosed)
	}
	all, err := backend.List(ctx, s.backend, prefix)
	return all, withKey("list", prefix, err)
}
