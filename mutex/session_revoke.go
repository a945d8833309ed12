package mutex

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/sleep"
	"github.com/distmutex/distmutex/mutex/internal/fail"
)

// Revoke takes a lock from a holder that hangs, or ends a park. Deleting the key by hand would
// admit the next holder while the old one still believes that it has the lock. Revoke returns nil
// only when the term on which the holder may have relied is over, which takes at most the holder's
// TTL. The next waiter gets the lock then.
//
// The token is the one that Inspect returned. If that hold has ended, the error is ErrLost and
// nothing has changed, so a later holder is safe. The exception is a lease that goroutines of one
// session are handing over, if that process stalls or has an Options.HandOver of more than 50 ms:
// the token can then stand for all holds of the lease.
//
// A live holder learns of the revocation at its next renewal, and its contexts end. A paused holder
// learns of it when it resumes, and only a resource that checks tokens is safe from it.
//
// If ctx ends while Revoke waits for the end of the term, the lock stays revoked. After an error
// that is not ErrLost, Revoke can be called again. The error is errors.ErrUnsupported if the
// backend can't revoke (backend.Revoker).
func (s *Session) Revoke(ctx context.Context, key string, token backend.Token) (err error) {
	key = strings.Clone(key)
	if s.closed() {
		return fail.WithKey("revoke", key, ErrClosed)
	}
	ctx, end := s.observe(ctx, Event{Op: OpRevoke, Key: key, Token: token})
	defer func() { end(err) }()
	explain := s.queryExplainer(ctx, "revoke", key)
	if token > 0 {
		s.awaitHandOver(ctx, key)
	}
	for again := false; ; again = true {
		request := s.leases.Silence.SentNow()
		left, err := s.stack.Revoke(ctx, key, token)
		s.leases.Silence.NoteResult(err)
		switch {
		case again && errors.Is(err, ErrLost):
			return nil // the revoked hold is gone
		case err != nil:
			return explain(err, request)
		}
		// Wait for the revoked term to end, and then revoke again, in case the old holder's lease
		// has survived. That can happen on a replica that has replaced the server, or on a node on
		// which the holder was just restoring its key.
		if !sleep.For(ctx, left+backend.Drift(left)) {
			err := fmt.Errorf("%w: the lock is revoked, and others can get it in %v", ctx.Err(), left.Round(time.Millisecond))
			return &backend.Error{Op: "revoke", Key: key, Err: err}
		}
	}
}

// awaitHandOver waits until a holder that got its lease from another goroutine of its session has
// stored its own token in the backend. Until then, the backend has the same token for all holds of
// that lease. The wait takes at most half of the time until ctx's deadline, to leave the rest for
// the revocation.
func (s *Session) awaitHandOver(ctx context.Context, key string) {
	limit := time.Second
	if deadline, ok := ctx.Deadline(); ok {
		limit = min(limit, time.Until(deadline)/2)
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	// Ignore the error: the revocation that follows will get the same error.
	_, _ = s.inspectSettled(ctx, key)
}
