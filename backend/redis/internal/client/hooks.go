package client

import (
	"context"
	"slices"

	goredis "github.com/redis/go-redis/v9"
)

// execute sends commands through the top-level go-redis client, and so through the program's hooks.
// Hooks may change the arguments in place, for example to put a prefix before each key. Such a
// change must happen once, however often a command is sent. So execute restores the original
// arguments before it returns, and a caller may send the same commands again.
func (c *Client) execute(ctx context.Context, cmds []goredis.Cmder, pipelined bool) {
	defer func() {
		for _, cmd := range cmds {
			c.noteResult(cmd.Err())
		}
		// Read the slot map anew after any error that is not a reply, since a hook's error may hide a
		// network error.
		if c.Topology == Cluster && firstFailure(cmds) != nil {
			c.cluster.ReloadState(context.Background())
		}
	}()
	if c.owned { // an owned client has no hook that changes commands
		execute(ctx, c.Redis, cmds, pipelined)
		return
	}
	saved := slices.Grow(make([]any, 0, 32), 12*len(cmds)) // the arguments of a lone request stay on the stack
	for _, cmd := range cmds {
		saved = append(saved, cmd.Args()...)
	}
	defer restoreArgs(cmds, saved)
	execute(ctx, c.Redis, c.pinAll(cmds), pipelined)
}

// pinAll wraps each command that has a key with pin, if go-redis may run the client's hooks more
// than once. Otherwise a hook could prefix a key twice. Commands without a key are not wrapped,
// since a cluster client needs their concrete types to combine the replies of its nodes.
func (c *Client) pinAll(cmds []goredis.Cmder) []goredis.Cmder {
	// These kinds of client run their hooks only once, even if they retry.
	if c.Below == Direct || c.Below == Sentinels {
		return cmds
	}
	all := slices.Clone(cmds)
	for i, cmd := range all {
		if firstKey(cmd.Args()) != "" {
			all[i] = pin(cmd)
		}
	}
	return all
}

// restoreArgs restores the arguments of all commands, which saved has one after another. It does not
// write to unchanged commands, since a hook may still be reading them for its log. The comparison
// can't panic, since all our arguments are comparable.
func restoreArgs(cmds []goredis.Cmder, saved []any) {
	for _, cmd := range cmds {
		args := cmd.Args()
		if !slices.Equal(args, saved[:len(args)]) {
			copy(args, saved)
		}
		saved = saved[len(args):]
	}
}
