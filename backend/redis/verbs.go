package redis

import (
	"context"
	"errors"
	"fmt"
	"strings"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/backend/redis/internal/client"
	"github.com/distmutex/distmutex/backend/redis/internal/guard"
)

// Acquire makes one attempt, in one round trip. Plain takes a second one if the
// key is this owner's already.
//
// With ErrHeld, the lease returned describes the holder: TTL is the rest of its term
// (zero: it never ends), Token the last token of the key.
func (b *Backend) Acquire(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	if err := b.check(want); err != nil {
		return backend.Lease{}, err
	}
	b.checkOnce(ctx)
	value := b.protocol.value(want)
	r, err := b.server.owners.doGrant(ctx, want, value, func() (reply, error) { return b.protocol.acquire(ctx, want, value) })
	switch {
	case err != nil:
		failed := b.fail(ctx, "acquire", want.Key, err)
		failed.Unsent = value.unsent(err)
		return backend.Lease{}, failed
	case r.uncounted != nil:
		return backend.Lease{}, b.fail(ctx, "acquire", want.Key, r.uncounted)
	case r.outcome == succeeded && r.token < want.Token:
		return backend.Lease{}, b.fail(ctx, "acquire", want.Key, fmt.Errorf("%w: a token below the floor", errReply))
	case r.outcome == succeeded:
		want.Token, want.First = r.token, r.first
		return want, nil
	}
	b.cleanUp(want)
	seen := backend.Lease{Key: want.Key, TTL: max(r.left, 0), Token: r.token}
	return seen, b.fail(ctx, "acquire", want.Key, b.held(ctx, want.Key, r))
}

// Renew starts the term of a held lease anew, in one round trip where the server runs
// scripts, or in two where it has SET … IFEQ and somebody waits. A term that has more
// left than held.TTL may be shortened to that.
func (b *Backend) Renew(ctx context.Context, held backend.Lease) error {
	if err := b.check(held); err != nil {
		return err
	}
	r, err := b.server.owners.do(ctx, held, func() (reply, error) { return b.protocol.renew(ctx, held) })
	switch {
	case err != nil:
		return b.fail(ctx, "renew", held.Key, err)
	case r.outcome != succeeded:
		return b.fail(ctx, "renew", held.Key, backend.ErrLost)
	}
	return nil
}

// Wait joins the line of waiters and returns with a grant: the release of a key passes
// it to the one that has waited longest, in the same step. Waiters poll seldom, unless
// the server's notifications don't arrive.
//
// With Options.Unordered, on a node of a quorum, and where the client reaches
// several servers, Wait returns with a hint instead: when the key is free or was
// released, when its holder's term has ended, or after two seconds at the latest. In
// the queue of a quorum, the hint is that it is the turn of want.Ticket.
//
// It uses the caller's goroutine alone: one connection serves all waiters of the
// Backend.
func (b *Backend) Wait(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	if err := b.check(want); err != nil {
		return backend.Lease{}, err
	}
	got, err := b.protocol.wait(ctx, want)
	if err != nil {
		failed := b.fail(ctx, "wait", want.Key, err)
		if errors.Is(err, errNoExpiry) { // fail keeps only the end of ctx
			failed.Err = fmt.Errorf("%w: %w", failed.Err, errNoExpiry)
		}
		return got, failed
	}
	return got, nil
}

// errNoExpiry is for a key that another program wrote, since locks expire.
var errNoExpiry = errors.New("its key has no expiry, so it is no lock: delete it, or use another name")

// held is the error of a key that another owner has. One that never expires is logged too,
// once, since its waiters see no error.
func (b *Backend) held(ctx context.Context, key string, r reply) error {
	if r.left >= 0 || r.outcome != lockTaken {
		return backend.ErrHeld
	}
	if !b.warned.Swap(true) {
		b.log.WarnContext(ctx, "distmutex: a lock can't be acquired", "key", key, "server", b.Name(), "error", errNoExpiry)
	}
	return fmt.Errorf("%w: %w", backend.ErrHeld, errNoExpiry)
}

// check refuses leases that are never sent.
func (b *Backend) check(l backend.Lease) error {
	if err := l.Validate(); err != nil {
		return err
	}
	if strings.HasPrefix(l.Owner, unawaited) {
		return &backend.InvalidError{Field: "Owner", Reason: fmt.Sprintf("begins with %q, which is reserved", unawaited)}
	}
	if l.TTL > b.server.maxTTL {
		return &backend.InvalidError{Field: "TTL", Reason: fmt.Sprintf("is %v, more than the MaxTTL of %v (a lock is renewed while it is held, so a long job needs no long TTL)", l.TTL, b.server.maxTTL)}
	}
	return nil
}

// fail names the verb, the key and the server of an error, and marks one that is likely to
// pass.
func (b *Backend) fail(ctx context.Context, op, key string, err error) *backend.Error {
	failed := &backend.Error{Op: op, Key: key, Node: b.Name(), Err: marked(client.Cause(ctx, err))}
	if uncounted, ok := errors.AsType[*quorum.UncountedError](err); ok {
		failed.For = uncounted.Left
	}
	if goredis.HasErrorPrefix(err, "MOVED") && b.server.Single() {
		failed.Err = fmt.Errorf("%w: %w", client.ErrClusterNode, err)
	}
	return failed
}

// marked adds backend.ErrUnavailable to an error that is likely to pass.
func marked(err error) error {
	_, quarantined := errors.AsType[*quorum.UncountedError](err)
	if quarantined || errors.Is(err, guard.ErrSwitched) || errors.Is(err, guard.ErrUnsettled) || client.IsTemporary(err) {
		return fmt.Errorf("%w: %w", backend.ErrUnavailable, err)
	}
	return err
}
