package redis

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis/internal/client"
)

// errShortRenewal is for a lease with a renewal for a shorter term that may still reach the
// server, and would shorten the term that is asked for now.
var errShortRenewal = errors.New("a renewal for a shorter term may still be in progress")

// setTerm starts the term of a lock anew while it has the owner's value, together with other
// commands. The error is goredis.Nil if the lock has another value. Unlike a script, the
// command shortens a longer term, so it is noted if it may still arrive.
func (s *server) setTerm(ctx context.Context, held backend.Lease, value, same *secret, others ...goredis.Cmder) error {
	set := goredis.NewCmd(ctx, "set", held.Key, value, "IFEQ", same, "PX", held.TTL.Milliseconds())
	err := s.Do(ctx, append([]goredis.Cmder{set}, others...)...)
	if err == nil {
		err = wasSet(set)
	}
	if value.mayArrive(err) {
		s.owners.update(held, func(o *ownerState) {
			if o.shortRenewal == 0 || held.TTL < o.shortRenewal {
				o.shortRenewal = held.TTL
			}
		})
	}
	s.noteRefusal(err, withoutRenew)
	return err
}

// wasSet returns nil if a SET was carried out, and goredis.Nil if its condition did not hold.
func wasSet(set *goredis.Cmd) error {
	if set.Err() == nil && set.Val() != "OK" {
		return fmt.Errorf("%w: %T to SET", errReply, set.Val())
	}
	return set.Err()
}

// counterCovers reports whether the counter makes the next grant exceed token.
func (s *server) counterCovers(counter *goredis.StringCmd, token backend.Token) bool {
	text, err := counter.Result()
	if err != nil {
		s.noteRefusal(err, withoutRenew)
		return false
	}
	last, err := strconv.ParseUint(text, 10, 63)
	return err == nil && token <= backend.Token(last) && backend.Token(last) <= backend.MaxToken
}

// deleteNatively deletes a lock that has the owner's value, together with other commands. It
// returns false if the lock has another value, or if the server has no command for that.
func (s *server) deleteNatively(ctx context.Context, held backend.Lease, owner *secret, others ...goredis.Cmder) (bool, error) {
	// A command that the server had before may be tried: if it refuses, nothing changes.
	c := s.native.Load()
	if c == nil || c.release == "" {
		return false, nil
	}
	var del redactedCmd
	if c.release == "delex" {
		del.Cmd = goredis.NewCmd(ctx, "delex", held.Key, "IFEQ", owner)
	} else {
		del.Cmd = goredis.NewCmd(ctx, "delifeq", held.Key, owner)
	}
	if err := s.Do(ctx, append([]goredis.Cmder{del}, others...)...); err != nil {
		return false, err
	}
	if err := del.Err(); err != nil && !client.IsReply(err) {
		return false, err
	}
	s.noteRefusal(del.Err(), withoutRelease)
	return del.Err() == nil && del.Val() == int64(1), nil
}
