package client

import (
	"context"
	"slices"
	"sync/atomic"

	goredis "github.com/redis/go-redis/v9"
)

// pin returns cmd in a form whose arguments hooks can change only during its first attempt. The result
// is for one call of Process or Exec, and the reply goes to cmd.
//
// A hook can't replace a command, so one that puts a prefix before keys changes them in place. A cluster
// and a Ring run the hooks of their nodes again for each redirection and retry. The key would get a
// second prefix, and the request would take another lock than everybody else's.
func pin(cmd goredis.Cmder) goredis.Cmder { return &pinned{Cmder: cmd} }

type pinned struct {
	goredis.Cmder
	attempted atomic.Bool
}

// SetErr is how go-redis ends an attempt, also a successful one in a pipeline that it then repeats.
func (p *pinned) SetErr(err error) {
	p.attempted.Store(true)
	p.Cmder.SetErr(err)
}

// Args serves both the hooks and the writing of the request. After the first attempt, each gets a copy.
func (p *pinned) Args() []any {
	if p.attempted.Load() {
		return slices.Clone(p.Cmder.Args())
	}
	return p.Cmder.Args()
}

// Pinning returns a Scripter that pins each Eval and EvalSha, if client is a cluster or a Ring. Any other
// client is returned as it is, since a program's own type may override those methods.
func Pinning(client goredis.UniversalClient) goredis.Scripter {
	switch client.(type) {
	case *goredis.ClusterClient, *goredis.Ring:
		return pinning{client}
	}
	return client
}

// pinning has its commands made by a pipeline that is never sent.
type pinning struct{ goredis.UniversalClient }

func (p pinning) Eval(ctx context.Context, script string, keys []string, args ...any) *goredis.Cmd {
	cmd := p.Pipeline().Eval(ctx, script, keys, args...)
	_ = p.Process(ctx, pin(cmd))
	return cmd
}

func (p pinning) EvalSha(ctx context.Context, hash string, keys []string, args ...any) *goredis.Cmd {
	cmd := p.Pipeline().EvalSha(ctx, hash, keys, args...)
	_ = p.Process(ctx, pin(cmd))
	return cmd
}
