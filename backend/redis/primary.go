package redis

// After a failover the former primary is a replica that may lag. It keeps its connections, while its
// address leads to the new primary. So no answer counts unless its request has written, if need be
// without changing anything: a replica refuses that. lua/lib/primary.lua does it for scripts.

import (
	"context"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend/redis/internal/client"
)

// onPrimary repeats a request while a replica refuses it. go-redis closes the connection each time,
// so the last attempt has a new one.
func (s *server) onPrimary(request func() error) error {
	err := request()
	if !client.IsReadOnly(err) {
		return err
	}
	for old := s.OpenConns(); old >= 0 && client.IsReadOnly(err); old-- {
		err = request()
	}
	return err
}

// emptyWrite returns a write that changes nothing, and that the user of a key may send. Nothing has
// the name that it touches.
func emptyWrite(ctx context.Context, key string) goredis.Cmder {
	return goredis.NewIntCmd(ctx, "pexpire", key+"\x00none", 1)
}

// read is Do for commands that only read key. Among several primaries, the write would go to another
// one. A cluster needs none, since its replicas redirect.
func (s *server) read(ctx context.Context, key string, cmds ...goredis.Cmder) error {
	if s.Sharded() {
		return s.Do(ctx, cmds...)
	}
	return s.onPrimary(func() error {
		write := emptyWrite(ctx, key) // first, or go-redis would keep the connection
		if err := s.Do(ctx, append([]goredis.Cmder{write}, cmds...)...); err != nil {
			return err
		}
		return replicaError(write)
	})
}

// replicaError returns the error of an emptyWrite if it is a replica's. A user may lack the right to write.
func replicaError(write goredis.Cmder) error {
	if err := write.Err(); client.IsReadOnly(err) {
		return err
	}
	return nil
}
