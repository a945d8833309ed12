package redis

import (
	"context"
	crand "crypto/rand"
	"errors"
	"slices"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend/redis/internal/client"
)

// commands are the native commands of a server that compare a value and act on it in one
// step, at a fifth of the cost of a script. Redis has DELEX from 8.4, Valkey DELIFEQ and
// SET … IFEQ from 9. They are tried out, whatever version the server reports.
//
// SET … IFEQ of Redis is not used. As of 8.6.3 it looks the key up twice, and writes where
// the first look-up found it. The second one may have moved the key, while the table is
// being resized. Then other keys are lost, or the server crashes.
type commands struct {
	renew   bool   // SET key owner IFEQ owner PX term, and GETEX
	release string // DELEX, DELIFEQ, or empty

	connections uint32 // the number of closed ones when they were tried out
	stale       bool   // a connection was closed since, so another server may answer
}

// commands returns what the server has, as far as that is known. The zero value is nothing.
func (s *server) commands() commands {
	c := s.native.Load()
	switch {
	case c == nil || c.stale:
		return commands{}
	case c.connections != s.ClosedConns():
		s.native.Store(&commands{release: c.release, stale: true})
		return commands{}
	}
	return *c
}

// doAndProbe sends commands for a key. If it is not known which native commands the server
// has, one call at a time tries them out in the same request. So none takes longer for that,
// or needs a connection of its own.
func (s *server) doAndProbe(ctx context.Context, key string, cmds ...goredis.Cmder) error {
	c := s.native.Load()
	_, single := s.Redis.(*goredis.Client)
	if !single || c != nil && !c.stale || !s.probing.CompareAndSwap(false, true) {
		return s.Do(ctx, cmds...)
	}
	defer s.probing.Store(false)
	connections, probes := s.ClosedConns(), s.probes(ctx, key)
	if err := s.Do(ctx, append(cmds, probes...)...); err != nil {
		return err
	}
	if found, ok := parseProbes(probes); ok {
		found.connections = connections
		s.native.Store(&found)
	}
	return nil
}

// probes are requests for the native commands. Their owner does not exist, so they change
// nothing; a real one would appear in the error of a server that lacks the command.
func (s *server) probes(ctx context.Context, key string) []goredis.Cmder {
	nobody := crand.Text()
	all := []goredis.Cmder{goredis.NewCmd(ctx, "delex", key, "IFEQ", nobody), goredis.NewCmd(ctx, "delifeq", key, nobody)}
	if s.hasScripts {
		all = append(all, goredis.NewCmd(ctx, "getex", counterKey(key)))
	}
	return all
}

// parseProbes returns what the replies to probes show, unless that is nothing for certain.
func parseProbes(all []goredis.Cmder) (c commands, ok bool) {
	has := func(cmd goredis.Cmder) bool { return cmd.Err() == nil || errors.Is(cmd.Err(), goredis.Nil) }
	switch {
	case has(all[1]): // Valkey, which has SET … IFEQ for longer
		c.release, c.renew = "delifeq", has(all[len(all)-1])
	case has(all[0]):
		c.release = "delex"
	}
	return c, !slices.ContainsFunc(all, func(cmd goredis.Cmder) bool { return !has(cmd) && !isMissing(cmd.Err()) })
}

// isMissing reports whether a server refused a command for good, in whatever words: it lacks
// the command, or the user may not use it.
func isMissing(err error) bool {
	passing := func(prefix string) bool { return goredis.HasErrorPrefix(err, prefix) }
	return client.IsReply(err) && client.IsRefusal(err) && !errors.Is(err, goredis.Nil) &&
		!slices.ContainsFunc([]string{"WRONGTYPE", "OOM", "MISCONF"}, passing)
}

// noteRefusal notes that the server refused a command which it seemed to have. After a closed
// connection another server answers, and is tried out anew; else the command is not used any
// more.
func (s *server) noteRefusal(err error, without func(*commands)) {
	c := s.native.Load()
	if c == nil || !isMissing(err) {
		return
	}
	next := *c
	without(&next)
	next.stale = next.stale || next.connections != s.ClosedConns()
	s.native.Store(&next)
}

func withoutRenew(c *commands)   { c.renew = false }
func withoutRelease(c *commands) { c.release = "" }
