package mutex

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/sleep"
)

// Revoke takes a lock from a holder that hangs. Deleting the key by hand would let the next
// one in while the holder still believes that it has the lock; Revoke does not. It returns
// nil when the term that the holder may have relied on is over, which takes Options.TTL of
// the holder at most. The next waiter has the lock from then on.
//
// The token is that of Inspect. A later holder has another one, so it can't be hit: if that
// hold has ended, the error is ErrLost and nothing has changed. A holder that lives learns of
// it by its next renewal, and its contexts end. One that is paused learns when it goes on:
// only a resource that checks tokens is safe from it.
//
// If ctx ends during that term, the lock is revoked all the same. After an error that is not
// ErrLost, Revoke can be called again. It is errors.ErrUnsupported if the backend can't revoke
// (backend.Revoker).
func (s *Session) Revoke(ctx context.Context, key string, token backend.Token) (err error) {
	if s.closed.Load() {
		return withKey("revoke", key, ErrClosed)
	}
	ctx, end := s.observe(ctx, Event{Op: OpRevoke, Key: key, Token: token})
	defer func() { end(err) }()
	for again := false; ; again = true {
		left, err := backend.Revoke(ctx, s.backend, key, token)
		switch {
		case again && errors.Is(err, ErrLost):
			return nil
		case err != nil:
			return withKey("revoke", key, err)
		}
		// Then it looks again: a server that was replaced by its replica, or a node that the
		// holder was giving the key back to, may have the old holder.
		if !sleep.For(ctx, left+backend.Drift(left)) {
			return &backend.Error{Op: "revoke", Key: key, Err: fmt.Errorf(
				"%w: the lock is revoked, and others can get it in %v", ctx.Err(), left.Round(time.Millisecond))}
		}
	}
}
