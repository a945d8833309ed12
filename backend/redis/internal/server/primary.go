package server

import (
	"context"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend/redis/internal/client"
)

// This file makes sure that an answer comes from a primary. After a failover, the former primary is
// a replica that may lag. Existing connections still lead to that replica, although its address now
// leads to the new primary. So the client trusts an answer only if the request included a write,
// which a replica refuses. If necessary, the client adds a write that changes nothing.
// lua/lib/primary.lua in package scripted does that for scripts.

// OnPrimary repeats a request while a replica refuses it. go-redis closes the connection after each
// refusal. OnPrimary allows more attempts than there are open connections, so that the last attempt
// uses a new connection.
func (s *Server) OnPrimary(request func() error) error {
	err := request()
	if !client.IsReadOnly(err) {
		return err
	}
	for old := s.OpenConns(); old >= 0 && client.IsReadOnly(err); old-- {
		err = request()
	}
	return err
}

// NoopWrite returns a write command that changes nothing, and that a user with rights for key may
// send. The command sets the expiry of a name that never exists.
func NoopWrite(ctx context.Context, key string) goredis.Cmder {
	return goredis.NewIntCmd(ctx, "pexpire", key+"\x00none", 1)
}

// ReadOnPrimary sends read-only commands for key. To detect a replica, it precedes them with a
// NoopWrite, which a replica refuses. A sharded client omits the write, which would be routed to
// another shard. A cluster does not need it anyway, since its replicas redirect reads.
func (s *Server) ReadOnPrimary(ctx context.Context, key string, cmds ...goredis.Cmder) error {
	if s.Sharded() {
		return s.Do(ctx, cmds...)
	}
	return s.OnPrimary(func() error {
		// The write must come first, or go-redis would keep its connection to a replica.
		write := NoopWrite(ctx, key)
		if err := s.Do(ctx, append([]goredis.Cmder{write}, cmds...)...); err != nil {
			return err
		}
		return ReplicaError(write)
	})
}

// ReplicaError returns the error of a NoopWrite if a replica has refused it. It ignores other
// errors, since a user may lack the right to write.
func ReplicaError(write goredis.Cmder) error {
	if err := write.Err(); client.IsReadOnly(err) {
		return err
	}
	return nil
}
