package redis

import (
	"context"
	crand "crypto/rand"
	"errors"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis/internal/client"
)

// nativeDelete is a server's command that compares a value and deletes it in one step, at a fifth
// of the cost of a script. Redis has DELEX from 8.4, and Valkey DELIFEQ from 9. The client detects
// them, whatever version the server reports.
type nativeDelete struct {
	name        string // delex or delifeq; empty if the server has neither
	closedConns uint32 // at the time of the detection; after one more, another server may answer
}

// doAndDetect sends commands for a key. If the server's native command is not known, one call at a
// time detects it in the same request, which costs neither a round trip nor a connection.
func (s *server) doAndDetect(ctx context.Context, key string, cmds ...goredis.Cmder) error {
	if _, single := s.Redis.(*goredis.Client); !single || s.native.Load() != nil || !s.detecting.CompareAndSwap(false, true) {
		return s.Do(ctx, cmds...)
	}
	defer s.detecting.Store(false)
	// The owner does not exist, so the trials change nothing. A real owner would appear in the
	// error of a server that lacks the command.
	nobody, found := crand.Text(), nativeDelete{closedConns: s.ClosedConns()}
	trials := []goredis.Cmder{goredis.NewCmd(ctx, "delex", key, "IFEQ", nobody), goredis.NewCmd(ctx, "delifeq", key, nobody)}
	if err := s.Do(ctx, append(cmds, trials...)...); err != nil {
		return err
	}
	for _, trial := range trials {
		switch err := trial.Err(); {
		case err == nil:
			found.name = trial.Name()
		case !isMissing(err):
			return nil // the next call tries again
		}
	}
	s.native.Store(&found)
	return nil
}

// isMissing reports whether a server refused a command for good: it lacks the command, or the
// user may not use it.
func isMissing(err error) bool {
	return client.IsReply(err) && client.IsRefusal(err) && !errors.Is(err, goredis.Nil) &&
		!client.IsFull(err) && !goredis.HasErrorPrefix(err, "WRONGTYPE")
}

// deleteNatively deletes a lock that has the owner's value, and sends other commands in the same
// request. It returns false if the lock has another value, or if the server has no such command.
func (s *server) deleteNatively(ctx context.Context, held backend.Lease, owner *secret, others ...goredis.Cmder) (bool, error) {
	known := s.native.Load()
	if known == nil {
		return false, nil
	}
	// After a connection was closed, the next script detects it again. It is safe to try the old
	// command meanwhile: a server that lacks it changes nothing.
	if known.closedConns != s.ClosedConns() {
		s.native.CompareAndSwap(known, nil)
	}
	var del redactedCmd
	switch known.name {
	case "delex":
		del.Cmd = goredis.NewCmd(ctx, "delex", held.Key, "IFEQ", owner)
	case "delifeq":
		del.Cmd = goredis.NewCmd(ctx, "delifeq", held.Key, owner)
	default:
		return false, nil
	}
	if err := s.Do(ctx, append([]goredis.Cmder{del}, others...)...); err != nil {
		return false, err
	}
	switch err := del.Err(); {
	case err == nil:
		return del.Val() == int64(1), nil
	case !client.IsReply(err):
		return false, err
	case isMissing(err):
		s.native.CompareAndSwap(known, &nativeDelete{closedConns: known.closedConns})
	}
	return false, nil
}
