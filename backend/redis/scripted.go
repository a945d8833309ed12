package redis

import (
	"context"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis/internal/client"
	"github.com/distmutex/distmutex/backend/redis/internal/guard"
)

// scripted keeps locks by scripts, and wakes all waiters when one is released.
type scripted struct {
	*server
	guard *guard.Guard // nil: the server always counts
}

func (s scripted) value(l backend.Lease) *secret {
	return &secret{owner: l.Owner, mark: unawaited}
}

func (s scripted) acquire(ctx context.Context, want backend.Lease, value *secret) (reply, error) {
	return s.acquireAs(ctx, want, value, "")
}

// acquireAs makes an attempt for a caller with an entry in the queue; empty: it has none.
func (s scripted) acquireAs(ctx context.Context, want backend.Lease, value *secret, entry string) (r reply, err error) {
	if want.Start.IsZero() {
		want.Start = time.Now()
	}
	args := []any{
		want.TTL.Milliseconds(),
		want.Start.UnixMicro(),
		int64(want.Token),
		(s.maxTTL / 4).Microseconds(),
		(want.TTL + counterLife).Milliseconds(),
	}
	if s.guard != nil {
		r, err = s.acquireGuarded(ctx, want, value, args, entry)
	} else {
		r, err = s.run(ctx, acquireScript, []string{want.Key, counterKey(want.Key), tombsKey(want.Key)}, value, args...)
	}
	if r.outcome == asProposed {
		r.outcome, r.token = succeeded, backend.Token(want.Start.UnixMicro())
	}
	return r, err
}

// renew uses native commands where the server has them, and reads the token counter in the
// same round trip. If the counter is below the token, as after an eviction, or if there are
// waiters, the script renews the lease.
func (s scripted) renew(ctx context.Context, held backend.Lease) (reply, error) {
	life := (held.TTL + counterLife).Milliseconds()
	if s.commands().renew {
		counter := goredis.NewStringCmd(ctx, "getex", counterKey(held.Key), "PX", life)
		err := s.setTerm(ctx, held, s.value(held), s.value(held), counter)
		if err == nil && s.asserted(counter, held.Token) {
			return reply{outcome: succeeded}, nil
		}
		if err != nil && !client.IsReply(err) {
			return reply{}, err
		}
	}
	return s.run(ctx, renewScript, []string{held.Key, counterKey(held.Key)}, s.value(held),
		held.TTL.Milliseconds(), int64(held.Token), life)
}

func (s scripted) release(ctx context.Context, held backend.Lease, value *secret, tombstone time.Duration) (reply, error) {
	if done, err := s.releaseUnawaited(ctx, held, value, tombstone); done || err != nil {
		return reply{outcome: succeeded}, err
	}
	return s.releaseByScript(ctx, held, value, tombstone)
}

// releaseUnawaited releases a lock without waiters by a native command, unless a tombstone
// is needed. It reports whether it did; otherwise it has changed nothing.
func (s scripted) releaseUnawaited(ctx context.Context, held backend.Lease, value *secret, tombstone time.Duration) (bool, error) {
	if tombstone > 0 {
		return false, nil
	}
	done, err := s.deleteNatively(ctx, held, value)
	if !done && err == nil && value.written.Load() > 0 {
		value.answered() // a script follows
	}
	return done, err
}

func (s scripted) releaseByScript(ctx context.Context, held backend.Lease, value *secret, tombstone time.Duration) (reply, error) {
	return s.run(ctx, releaseScript, []string{held.Key, tombsKey(held.Key)}, value,
		tombstone.Milliseconds(), wakeChannel(held.Key))
}

func (s scripted) wait(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	return s.waitForHint(ctx, want, func() (reply, error) {
		return s.run(ctx, waitScript, []string{want.Key}, s.value(want))
	})
}
