package redis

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
	"github.com/distmutex/distmutex/internal/redisclient"
)

// plain is the protocol of Options.Plain.
type plain struct{ *server }

// value returns the bare owner, without the prefix unawaitedMark. A waiter would need a script to
// remove that prefix, and this protocol runs no scripts.
func (p plain) value(l backend.Lease) *secretArg { return &secretArg{owner: l.Owner} }

// acquire sets the key if it is free, in one round trip. If this owner already holds the key, for
// example after a lost reply, acquire then renews the key.
func (p plain) acquire(ctx context.Context, want backend.Lease, value *secretArg) (reply, error) {
	if want.Token > 0 {
		return reply{}, &backend.InvalidError{Field: "Token", Reason: "is not zero, and a backend with Options.Plain has no tokens"}
	}
	set := goredis.NewCmd(ctx, "set", want.Key, value, "NX", "PX", termArg{value, want.TTL})
	query := queryLock(ctx, want.Key)
	err := p.onPrimary(func() error {
		if err := p.doAndDetectNativeDelete(ctx, want.Key, set, query.pttl, query.get); err != nil {
			return err
		}
		return checkSetReply(set)
	})
	switch {
	case err == nil:
		return reply{outcome: succeeded}, nil
	case !redisclient.IsNil(err):
		return reply{}, err
	}
	holder, left, err := query.result()
	switch {
	case err != nil:
		return reply{}, err
	case holder != want.Owner:
		return reply{outcome: lockTaken, left: left, shared: strings.Contains(holder, readersPrefix)}, nil
	}
	// This owner holds the key already, but the remaining TTL may be too short or may just have run
	// out, so renew it. Ask for at least the remaining TTL, so that the renewal does not shorten
	// the lease.
	want.TTL = max(want.TTL, min(left, p.maxTTL))
	return p.renew(ctx, want)
}

// termArg is the TTL argument of a SET. It is encoded after the owner argument. If the command has
// been withdrawn by then, the TTL is encoded as zero, so that the server refuses the command.
type termArg struct {
	owner *secretArg
	ttl   time.Duration
}

func (t termArg) MarshalBinary() ([]byte, error) {
	if t.owner.isWithdrawn() {
		return []byte("0"), nil
	}
	return []byte(t.String()), nil
}

func (t termArg) String() string { return strconv.FormatInt(t.ttl.Milliseconds(), 10) }

// checkSetReply returns nil if a SET was carried out, and goredis.Nil if its condition did not
// hold.
func checkSetReply(set *goredis.Cmd) error {
	if set.Err() == nil && set.Val() != "OK" {
		return fmt.Errorf("%w: %T to SET", errUnexpectedReply, set.Val())
	}
	return set.Err()
}

// renew sets the key's expiry in a transaction, which the server refuses if a newer renewal has
// overtaken it. renew avoids SET … IFEQ, which could arrive late and shorten the newer renewal's
// term.
func (p plain) renew(ctx context.Context, held backend.Lease) (reply, error) {
	return p.runIfOwned(ctx, held, "pexpire", held.Key, held.TTL.Milliseconds())
}

// release deletes the lock and wakes all waiters. It leaves no tombstone.
//
// On a cluster it sends no wake-up, and waiters notice the release when they poll. Since release
// can't tell whether there are waiters, it would have to publish every time, and a cluster forwards
// each message to all nodes.
func (p plain) release(ctx context.Context, held backend.Lease, value *secretArg, _ time.Duration) (reply, error) {
	// The error of the wake-up is ignored: it is only a hint, and the user may not be allowed to publish.
	var wake []goredis.Cmder
	if !p.InCluster() {
		wake = append(wake, goredis.NewIntCmd(ctx, "publish", wakeChannel(held.Key), ""))
	}
	done, err := p.deleteNatively(ctx, held, value, wake...)
	if done || err != nil {
		return reply{outcome: succeeded}, err
	}
	r, err := p.runIfOwned(ctx, held, "del", held.Key)
	if r.outcome == succeeded && len(wake) > 0 {
		_ = p.Do(ctx, wake...)
	}
	return r, err
}

func (p plain) wait(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	hint, err := p.waitForHint(ctx, want, func() (reply, error) {
		query := queryLock(ctx, want.Key)
		if err := p.readOnPrimary(ctx, want.Key, query.pttl, query.get); err != nil {
			return reply{}, err
		}
		holder, left, err := query.result()
		if err != nil || holder != "" && holder != want.Owner {
			// Assume that the holder uses another library. Without a token counter, nothing shows
			// whether the holder will announce its release.
			return reply{outcome: lockTaken, left: left, foreign: true}, err
		}
		return reply{outcome: succeeded}, nil
	})
	// Tell the caller that new readers may overtake it. Without scripts, a waiter can't record in
	// the lock that it is waiting.
	hint.Shared = err == nil
	return hint, err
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
func (p plain) runIfOwned(ctx context.Context, held backend.Lease, command ...any) (reply, error) {
	return client.Await(ctx, p.Client, func(ctx context.Context) (r reply, err error) {
		transaction := func(tx *goredis.Tx) (err error) {
			r, err = inTransaction(ctx, tx, held, command)
			lost := err == nil && r.outcome != succeeded
			// Test for a replica with a no-op write, which a replica rejects. Otherwise a lagging
			// replica could report the lock as lost. A rejected write also makes go-redis close the
			// connection to the replica, which a rejected transaction does not.
			if lost || client.IsReadOnly(err) {
				write := noopWrite(ctx, held.Key)
				_ = tx.Process(ctx, write)
				return cmp.Or(err, replicaError(write))
			}
			return err
		}
		for range 4 {
			err = p.onPrimary(func() error { return p.Watch(ctx, transaction, held.Key) })
			if !errors.Is(err, goredis.TxFailedErr) {
				return r, err
			}
		}
		return reply{}, errKeyChanged
	})
}

func inTransaction(ctx context.Context, tx *goredis.Tx, held backend.Lease, command []any) (reply, error) {
	get := redactedGet{goredis.NewStringCmd(ctx, "get", held.Key)}
	_ = tx.Process(ctx, get)
	owner, err := get.Result()
	switch {
	case redisclient.IsNil(err):
		return reply{outcome: lockFree}, nil
	case err != nil:
		return reply{}, err
	case owner != held.Owner:
		return reply{outcome: lockTaken}, nil
	}
	var did *goredis.Cmd
	_, err = tx.TxPipelined(ctx, func(p goredis.Pipeliner) error {
		// Send a copy, since a hook may change the arguments in place, and the caller may repeat
		// the command.
		did = p.Do(ctx, slices.Clone(command)...)
		return nil
	})
	if err == nil && did.Val() == int64(1) {
		return reply{outcome: succeeded}, nil
	}
	if goredis.HasErrorPrefix(err, "EXECABORT") && did.Err() != nil {
		err = did.Err() // the command's own error says why
	}
	return reply{outcome: lockFree}, err
}
