package redis

// One address may lead to several servers. A sharding proxy sends a script to the server of its
// first key, as a Ring does, so a script for many locks would store them where nobody else looks.
// A managed service may refuse keys of several slots. Neither gets scripts for many locks.

import (
	"context"
	"strings"
	"sync/atomic"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend/redis/internal/client"
)

// shards holds the findings about the servers behind a single address.
type shards struct {
	checked  atomic.Bool // checkShards has had an answer
	checking atomic.Bool // it runs in the background
	several  atomic.Bool // set before checked is, and never cleared

	failed atomic.Pointer[time.Time] // when a check last got no reply
}

// due reports whether to check now. A hook or a proxy may break off every check and leave its
// samples behind, so after a check without a reply the next one waits until they have expired.
func (s *shards) due() bool {
	failed := s.failed.Load()
	return !s.checked.Load() && (failed == nil || time.Since(*failed) > sampleLife)
}

// takesMany reports whether the server is known to take scripts for many locks.
func (s *server) takesMany() bool {
	return (s.shards.checked.Load() || !s.Single()) && !s.shards.several.Load()
}

const (
	// samples is the number of keys that checkShards writes. A server that has a tenth of all keys
	// gets none of them in one check of 850.
	samples = 64

	// sampleLife is the lifetime of the samples if the script does not find them.
	sampleLife = time.Minute
)

// checkShards finds out whether the address leads to several servers, unless that is known. The
// request needs no right beyond those for the lock key. It returns an error only if it could not
// connect.
//
// It writes keys with random names one by one, and deletes them in one script. That finds them all
// only if they are on one server. It also sends a script without keys, which some proxies refuse:
// those may route by a prefix, and so send all samples to one server.
func (s *server) checkShards(ctx context.Context, key string) error {
	if !s.shards.due() || !s.Single() {
		return nil
	}
	var cmds []goredis.Cmder
	script := []any{"eval", "return redis.call('DEL', unpack(KEYS))", samples}
	for range samples {
		name := sampleKey(key)
		cmds = append(cmds, goredis.NewCmd(ctx, "set", name, "", "px", sampleLife.Milliseconds()))
		script = append(script, name)
	}
	deleted := goredis.NewCmd(ctx, script...)
	cmds = append(cmds, deleted, goredis.NewCmd(ctx, "eval", "return 1", 0))
	allowed := goredis.NewCmd(ctx, "pttl", key)
	if s.DoAlone(ctx, append(cmds, allowed)...) != nil || goredis.HasErrorPrefix(allowed.Err(), "NOPERM") {
		return nil // the samples of a forbidden key are refused too, which says nothing about the server
	}
	several := deleted.Val() != int64(samples)
	for _, cmd := range cmds {
		switch err := cmd.Err(); {
		case err == nil:
		case isMissing(err):
			several = true
		case client.IsDial(err):
			return err
		case client.IsReply(err) || ctx.Err() != nil:
			return nil // the next call checks again
		default:
			s.shards.failed.Store(new(time.Now()))
			return nil
		}
	}
	if several {
		s.shards.several.Store(true)
	}
	s.shards.checked.Store(true)
	return nil
}

// noteCrossSlot reports whether a single address has refused keys of several slots, and remembers that.
func (s *server) noteCrossSlot(err error) bool {
	refused := client.IsReply(err) && strings.Contains(err.Error(), "CROSSSLOT") && s.Single()
	if refused {
		s.shards.several.Store(true)
	}
	return refused
}

// mayShare reports whether a call for key should share a script with those of other goroutines. It
// does not wait for checkShards.
func (s *server) mayShare(ctx context.Context, key string) bool {
	if s.shards.several.Load() || !s.Busy() {
		return false
	}
	if s.takesMany() {
		return true
	}
	if s.shards.due() && s.shards.checking.CompareAndSwap(false, true) {
		s.Go(func() {
			defer s.shards.checking.Store(false)
			_ = s.checkShards(context.WithoutCancel(ctx), key) // the caller meets an outage itself
		})
	}
	return false
}
