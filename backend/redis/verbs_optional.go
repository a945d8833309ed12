package redis

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis/internal/client"
	"github.com/distmutex/distmutex/backend/redis/internal/server"
)

// This file has the methods of the optional interfaces of package backend.

// Park keeps a held key locked for d without renewals, in one round trip. Options.MaxTTL does not
// bound d. Other clients see an ordinary lock with a long term. The park ends early if the server
// loses its data.
//
// With Options.Plain, Park returns errors.ErrUnsupported.
func (b *Backend) Park(ctx context.Context, held backend.Lease, d time.Duration, by backend.Holder) error {
	if err := backend.ValidatePark(held, d); err != nil {
		return err
	}
	text, err := b.acceptWithHolder(&held, by)
	if err != nil {
		return err
	}
	if b.scripted == nil {
		return b.wrapError(ctx, "park", held.Key, errors.ErrUnsupported)
	}
	err = b.extend(ctx, "park", held, func() (server.Reply, error) { return b.scripted.Park(ctx, held, d, text) })
	if err == nil {
		b.guard().StopProtecting(held) // another process may take the lease over, and end it unseen
	}
	return err
}

// Transfer makes to.Owner the holder in place of from.Owner, in one round trip. With Options.Plain
// it returns errors.ErrUnsupported: without tokens, the previous holder could still write.
func (b *Backend) Transfer(ctx context.Context, from, to backend.Lease) (backend.Lease, error) {
	if b.scripted == nil {
		return backend.Lease{}, b.wrapError(ctx, "transfer", to.Key, errors.ErrUnsupported)
	}
	if err := backend.ValidateTransfer(from, to); err != nil {
		return backend.Lease{}, err
	}
	if err := cmp.Or(b.accept(&from), b.accept(&to)); err != nil {
		return backend.Lease{}, err
	}
	b.server.DialSoon()
	value := b.scripted.Value(to)
	r, err := b.scripted.Transfer(ctx, from, to, value)
	switch {
	case err != nil:
		failed := b.wrapError(ctx, "transfer", to.Key, err)
		failed.Unsent = value.Unsent(err)
		return backend.Lease{}, failed
	case r.Outcome != server.Succeeded:
		return backend.Lease{}, b.wrapError(ctx, "transfer", to.Key, b.endRefusedAttempt(to, backend.ErrLost))
	}
	to.Token, to.First = r.Token, r.Token
	b.guard().NoteEnded(from)
	b.guard().NoteHeld(to)
	return to, nil
}

// Inspect reports who holds a key, in one round trip. It reports the number of waiters where they
// are queued: see Options.Unordered. A waiter that has died is counted for up to a minute.
//
// With Options.Plain it reports only whether the key is held, and until when. If the holder takes
// no token, like other Redlock clients, Token is zero.
func (b *Backend) Inspect(ctx context.Context, key string) (seen backend.Inspection, err error) {
	key = strings.Clone(key)
	if err := backend.ValidateKey(key); err != nil {
		return backend.Inspection{}, err
	}
	err = b.call(ctx, "inspect", key, func() (err error) {
		seen, err = b.protocol.Inspect(ctx, key)
		return err
	})
	return seen, err
}

// Describe stores a description of a lease's holder in a key beside the lock. If several readers
// hold the key, it keeps the description that was stored last. With Options.Plain it returns
// errors.ErrUnsupported.
func (b *Backend) Describe(ctx context.Context, held backend.Lease, by backend.Holder) error {
	text, err := b.acceptWithHolder(&held, by)
	if err != nil {
		return err
	}
	return b.callScripted(ctx, "describe", held.Key, func() error {
		r, err := b.scripted.Describe(ctx, held, text)
		if err == nil && r.Outcome != server.Succeeded {
			return backend.ErrLost
		}
		return err
	})
}

// acceptWithHolder is like accept, and returns the holder's description as it is stored.
func (b *Backend) acceptWithHolder(l *backend.Lease, by backend.Holder) (string, error) {
	if err := b.accept(l); err != nil {
		return "", err
	}
	text, err := json.Marshal(by)
	if err != nil { // Marshal fails for a time after the year 9999
		return "", &backend.InvalidError{Field: "Holder", Reason: err.Error()}
	}
	return string(text), nil
}

// Revoke takes a key from its holder, in one round trip. The holder finds out at its next renewal.
// A parked key stays locked only for the rest of its holder's own term. Options.Plain has no
// tokens, so Revoke returns errors.ErrUnsupported with it.
func (b *Backend) Revoke(ctx context.Context, key string, token backend.Token) (left time.Duration, err error) {
	key = strings.Clone(key)
	if err := backend.ValidateKey(key); err != nil {
		return 0, err
	}
	err = b.callScripted(ctx, "revoke", key, func() error {
		r, err := b.scripted.Revoke(ctx, key, token)
		switch neverExpires := r.Left < 0; {
		case r.Outcome == server.NotOwned:
			return fmt.Errorf("%w: no hold with token %d has the lock", backend.ErrLost, token)
		case neverExpires:
			return server.ErrNoExpiry
		}
		left = r.Left
		return err
	})
	return left, err
}

// List returns the locks that begin with prefix and are parked, described or held by readers.
// Package mutex describes a hold when it is a second old. List omits the locks of plain mode and of
// other Redlock clients, and may miss a lock whose slot moves to another server of a cluster during
// the call. Through a wrapped client of a cluster or a Ring, it sees only one server.
//
// List walks through the whole database with SCAN, on each primary of a cluster and each shard
// of a Ring, so its cost grows with the number of all keys. The user needs the right +scan. With
// Options.Plain, List returns errors.ErrUnsupported.
func (b *Backend) List(ctx context.Context, prefix string) (held []backend.Listing, err error) {
	prefix = strings.Clone(prefix)
	if err := backend.ValidatePrefix(prefix); err != nil {
		return nil, err
	}
	err = b.callScripted(ctx, "list", prefix, func() (err error) {
		held, err = b.scripted.List(ctx, prefix)
		return err
	})
	return held, err
}

// Batches implements [backend.Batcher]. It is false with Options.Plain, for a wrapped client, and
// on a Ring, which would send the MGET of Probe to the server of its first key.
func (b *Backend) Batches(self backend.Backend) bool {
	return self == backend.Backend(b) && b.scripted != nil && b.server.Topology != client.Ring && b.server.Topology != client.Opaque
}

// Probe reads the locks with one MGET. It returns errors.ErrUnsupported if the user may not send
// that command, or if the keys are in several slots of a cluster. Its result is only a hint, so a
// proxy that answers from the wrong server does no harm.
func (b *Backend) Probe(ctx context.Context, keys []string) (stamps []backend.Stamp, err error) {
	if err := backend.ValidateProbe(keys); err != nil {
		return nil, err
	}
	own := make([]string, len(keys)) // the request may outlive the call
	for i, key := range keys {
		own[i] = strings.Clone(key)
	}
	err = b.call(ctx, "probe", own[0], func() (err error) {
		if !b.Batches(b) {
			return errors.ErrUnsupported
		}
		stamps, err = b.scripted.Probe(ctx, own)
		return err
	})
	return stamps, err
}
