// Package plain stores locks without scripts, for Options.Plain. It keeps nothing but the lock, so it has no
// tokens, tombstones or queue.
package plain

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis/internal/client"
	"github.com/distmutex/distmutex/backend/redis/internal/server"
	"github.com/distmutex/distmutex/internal/redisclient"
)

// Protocol implements server.Protocol without scripts.
type Protocol struct{ *server.Server }

// Value returns the bare owner, without the prefix UnawaitedMark. A waiter would need a script to
// remove that prefix, and this protocol runs no scripts.
func (p Protocol) Value(l backend.Lease) *server.Secret { return &server.Secret{Owner: l.Owner} }

// Acquire sets the key if it is free, in one round trip. If this owner already holds the key, for
// example after a lost reply, Acquire then renews the key.
func (p Protocol) Acquire(ctx context.Context, want backend.Lease, value *server.Secret) (server.Reply, error) {
	if want.Token > 0 {
		return server.Reply{}, &backend.InvalidError{Field: "Token", Reason: "is not zero, and a backend with Options.Plain has no tokens"}
	}
	set := goredis.NewCmd(ctx, "set", want.Key, value, "NX", "PX", termArg{value, want.TTL})
	query := queryLock(ctx, want.Key)
	err := p.OnPrimary(func() error {
		if err := p.DoAndDetectNativeDelete(ctx, want.Key, set, query.pttl, query.get); err != nil {
			return err
		}
		return checkSetReply(set)
	})
	switch {
	case err == nil:
		return server.Reply{Outcome: server.Succeeded}, nil
	case !redisclient.IsNil(err):
		return server.Reply{}, err
	}
	holder, left, err := query.result()
	switch {
	case err != nil:
		return server.Reply{}, err
	case holder != want.Owner:
		return server.Reply{Outcome: server.LockTaken, Left: left, Shared: strings.Contains(holder, server.ReadersPrefix)}, nil
	}
	// This owner holds the key already, but the remaining TTL may be too short or may just have run
	// out, so renew it. Ask for at least the remaining TTL, so that the renewal does not shorten
	// the lease.
	want.TTL = max(want.TTL, min(left, p.MaxTTL))
	return p.Renew(ctx, want)
}

// termArg is the TTL argument of a SET. It is encoded after the owner argument. If the command has
// been withdrawn by then, the TTL is encoded as zero, so that the server refuses the command.
type termArg struct {
	owner *server.Secret
	ttl   time.Duration
}

func (t termArg) MarshalBinary() ([]byte, error) {
	if t.owner.IsWithdrawn() {
		return []byte("0"), nil
	}
	return []byte(t.String()), nil
}

func (t termArg) String() string { return strconv.FormatInt(t.ttl.Milliseconds(), 10) }

// checkSetReply returns nil if a SET was carried out, and goredis.Nil if its condition did not
// hold.
func checkSetReply(set *goredis.Cmd) error {
	if set.Err() == nil && set.Val() != "OK" {
		return fmt.Errorf("%w: %T to SET", server.ErrUnexpectedReply, set.Val())
	}
	return set.Err()
}

// Renew sets the key's expiry in a transaction, which the server refuses if a newer renewal has
// overtaken it. Renew avoids SET … IFEQ, which could arrive late and shorten the newer renewal's
// term.
func (p Protocol) Renew(ctx context.Context, held backend.Lease) (server.Reply, error) {
	return p.runIfOwned(ctx, held, "pexpire", held.Key, held.TTL.Milliseconds())
}

// Release deletes the lock and wakes all waiters. It leaves no tombstone.
//
// On a cluster it sends no wake-up, and waiters notice the release when they poll. Since Release
// can't tell whether there are waiters, it would have to publish every time, and a cluster forwards
// each message to all nodes.
func (p Protocol) Release(ctx context.Context, held backend.Lease, value *server.Secret, _ time.Duration) (server.Reply, error) {
	// The error of the wake-up is ignored: it is only a hint, and the user may not be allowed to publish.
	var wake []goredis.Cmder
	if !p.InCluster() {
		wake = append(wake, goredis.NewIntCmd(ctx, "publish", server.WakeChannel(held.Key), ""))
	}
	done, err := p.DeleteNatively(ctx, held, value, wake...)
	if done || err != nil {
		return server.Reply{Outcome: server.Succeeded}, err
	}
	r, err := p.runIfOwned(ctx, held, "del", held.Key)
	if r.Outcome == server.Succeeded && len(wake) > 0 {
		_ = p.Do(ctx, wake...)
	}
	return r, err
}

// Wait returns a hint.
func (p Protocol) Wait(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	w, err := p.Listen(ctx, want.Key, "", server.WakeChannel(want.Key))
	if err != nil {
		return backend.Lease{}, err
	}
	defer w.Leave()
	look := func() (server.Reply, error) {
		holder, left, err := p.readLock(ctx, want.Key)
		heldByAnother := holder != "" && holder != want.Owner
		if err != nil || heldByAnother {
			// Assume that the holder uses another library. Without a token counter, nothing shows
			// whether the holder will announce its release.
			return server.Reply{Outcome: server.LockTaken, Left: left, Foreign: true}, err
		}
		return server.Reply{Outcome: server.Succeeded}, nil
	}
	hint, err := w.WaitForHint(ctx, want, func() (server.Reply, error) { return p.Owners.Ask(ctx, want, look) })
	// Tell the caller that new readers may overtake it. Without scripts, a waiter can't record in
	// the lock that it is waiting.
	hint.Shared = err == nil
	return hint, err
}

// Inspect reports only whether the key is held, and until when.
func (p Protocol) Inspect(ctx context.Context, key string) (backend.Inspection, error) {
	holder, left, err := p.readLock(ctx, key)
	if err != nil {
		return backend.Inspection{}, err
	}
	return backend.Inspection{Held: holder != "", Left: max(left, 0), Endless: left < 0, Waiting: -1}, nil
}

func (p Protocol) readLock(ctx context.Context, key string) (holder string, left time.Duration, err error) {
	query := queryLock(ctx, key)
	if err := p.ReadOnPrimary(ctx, key, query.pttl, query.get); err != nil {
		return "", 0, err
	}
	return query.result()
}

// redactedGet is a GET of a lock. Hooks that log replies do not see the owner.
type redactedGet struct{ *goredis.StringCmd }

func (h redactedGet) String() string {
	if h.Err() != nil {
		return h.StringCmd.String()
	}
	return "get <key>: <owner>"
}

// lockQuery reads a key's remaining TTL first, and then its holder. In this order, a change of
// holder between the two reads can't make the TTL too long.
type lockQuery struct {
	pttl *goredis.DurationCmd
	get  redactedGet
}

func queryLock(ctx context.Context, key string) lockQuery {
	return lockQuery{goredis.NewDurationCmd(ctx, time.Millisecond, "pttl", key), redactedGet{goredis.NewStringCmd(ctx, "get", key)}}
}

// result returns an empty holder if the key is free, and a negative duration if it never expires.
func (l lockQuery) result() (holder string, left time.Duration, err error) {
	holder, err = l.get.Result()
	// A nil for PTTL can only be a sentinel's: see redisclient.IsUnknownPrimary.
	if redisclient.IsNil(err) && !redisclient.IsNil(l.pttl.Err()) {
		return "", 0, nil
	}
	left = l.pttl.Val()
	// PTTL returns -2 if the key did not exist yet when PTTL ran.
	if left == -2 {
		left = 0
	}
	return holder, left, cmp.Or(err, l.pttl.Err())
}

var errKeyChanged = errors.New("the key changed during each of several attempts")

// runIfOwned runs a command in a transaction if the owner holds the key. The command must reply 1
// if it had an effect.
//
// The server refuses the transaction if the key has changed or expired since runIfOwned read it.
// The read and the write reach the same server, because a transaction uses a single connection and
// fails if that connection breaks.
func (p Protocol) runIfOwned(ctx context.Context, held backend.Lease, command ...any) (server.Reply, error) {
	return client.Await(ctx, p.Client, func(ctx context.Context) (r server.Reply, err error) {
		transaction := func(tx *goredis.Tx) (err error) {
			r, err = inTransaction(ctx, tx, held, command)
			lost := err == nil && r.Outcome != server.Succeeded
			// Test for a replica with a no-op write, which a replica rejects. Otherwise a lagging
			// replica could report the lock as lost. A rejected write also makes go-redis close the
			// connection to the replica, which a rejected transaction does not.
			if lost || client.IsReadOnly(err) {
				write := server.NoopWrite(ctx, held.Key)
				_ = tx.Process(ctx, write)
				return cmp.Or(err, server.ReplicaError(write))
			}
			return err
		}
		for range 4 {
			err = p.OnPrimary(func() error { return p.Watch(ctx, transaction, held.Key) })
			if !errors.Is(err, goredis.TxFailedErr) {
				return r, err
			}
		}
		return server.Reply{}, errKeyChanged
	})
}

func inTransaction(ctx context.Context, tx *goredis.Tx, held backend.Lease, command []any) (server.Reply, error) {
	get := redactedGet{goredis.NewStringCmd(ctx, "get", held.Key)}
	_ = tx.Process(ctx, get)
	owner, err := get.Result()
	switch {
	case redisclient.IsNil(err):
		return server.Reply{Outcome: server.LockFree}, nil
	case err != nil:
		return server.Reply{}, err
	case owner != held.Owner:
		return server.Reply{Outcome: server.LockTaken}, nil
	}
	var did *goredis.Cmd
	_, err = tx.TxPipelined(ctx, func(p goredis.Pipeliner) error {
		// Send a copy, since a hook may change the arguments in place, and the caller may repeat
		// the command.
		did = p.Do(ctx, slices.Clone(command)...)
		return nil
	})
	if err == nil && did.Val() == int64(1) {
		return server.Reply{Outcome: server.Succeeded}, nil
	}
	if goredis.HasErrorPrefix(err, "EXECABORT") && did.Err() != nil {
		err = did.Err() // the command's own error says why
	}
	return server.Reply{Outcome: server.LockFree}, err
}
