package client

import (
	"context"
	"slices"
	"strings"
	"sync"

	goredis "github.com/redis/go-redis/v9"
)

// pin returns cmd in a form whose keys don't get a hook's prefix again in a later attempt. The
// result is for one call of Process or Exec, and the reply goes to cmd.
//
// A cluster and a Ring run the hooks of their nodes again for each redirection and retry. If such a
// hook leaves its prefix in the arguments, the key would get a second prefix, and the request would
// take another lock than everybody else's.
//
// Neither the first attempt's arguments nor the original ones are right for all hooks. A hook may
// remove its prefix afterwards, or be skipped in an attempt, and the hooks of the whole client run
// only once. Nothing tells a command which hook has changed it. So every change stands, except a
// repeated prefix.
func pin(cmd goredis.Cmder) goredis.Cmder {
	p := &pinnedCmd{Cmder: cmd, lastArgs: slices.Clone(cmd.Args())}
	if v, ok := cmd.(valueSetter); ok {
		return settablePinnedCmd{p, v}
	}
	return p
}

// valueSetter is a command whose result can be set. A hook that sends a copy of a script's command
// uses SetVal to pass the reply back to the original.
type valueSetter interface{ SetVal(any) }

type settablePinnedCmd struct {
	*pinnedCmd
	valueSetter
}

type pinnedCmd struct {
	goredis.Cmder

	mu        sync.Mutex
	lastArgs  []any // the arguments at the last check for prefixes
	edits     []prefixEdit
	attempted bool
}

// prefixEdit is a prefix that a hook has put before an argument.
type prefixEdit struct {
	index          int
	prefix, result string
}

// SetErr records the end of an attempt. go-redis calls it after each attempt, even after a
// successful attempt in a pipeline that it then repeats.
func (p *pinnedCmd) SetErr(err error) {
	p.mu.Lock()
	p.undoRepeatedPrefixes()
	p.attempted = true
	p.mu.Unlock()
	p.Cmder.SetErr(err)
}

// Args undoes any repeated prefix, and returns the arguments. Each hook that changes the arguments
// calls Args, and then go-redis calls it to write the request.
func (p *pinnedCmd) Args() []any {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.undoRepeatedPrefixes()
	return p.Cmder.Args()
}

// undoRepeatedPrefixes records the prefixes that hooks have added since its last call, and removes
// any that were added twice.
func (p *pinnedCmd) undoRepeatedPrefixes() {
	args := p.Cmder.Args()
	for i := range min(len(args), len(p.lastArgs)) {
		before, _ := p.lastArgs[i].(string)
		now, _ := args[i].(string)
		if prefix, ok := strings.CutSuffix(now, before); ok && prefix != "" {
			e := prefixEdit{index: i, prefix: prefix, result: now}
			if p.isRepeatedPrefix(e) {
				args[i] = p.lastArgs[i]
			} else {
				p.edits = append(p.edits, e)
			}
		}
		p.lastArgs[i] = args[i]
	}
}

// isRepeatedPrefix reports whether e adds a prefix that the argument still has from an earlier
// attempt. A hook that removes its prefix and adds it again produces exactly the earlier edit,
// which does not count as a repeat.
func (p *pinnedCmd) isRepeatedPrefix(e prefixEdit) bool {
	samePrefix := func(earlier prefixEdit) bool { return earlier.index == e.index && earlier.prefix == e.prefix }
	return p.attempted && slices.ContainsFunc(p.edits, samePrefix) && !slices.Contains(p.edits, e)
}

// Pinning returns a Scripter whose keys don't get a hook's prefix again when a cluster or a Ring
// retries (see pin). Any other client is returned unchanged, since a program's own type may
// override Eval and EvalSha.
func Pinning(client goredis.UniversalClient) goredis.Scripter {
	switch client.(type) {
	case *goredis.ClusterClient, *goredis.Ring:
		return pinningScripter{Scripter: client, client: client}
	}
	return client
}

// pinningScripter wraps each script command with pin, so that a retry can't prefix its keys twice.
// It builds each command with a pipeline that is never sent.
type pinningScripter struct {
	goredis.Scripter

	// client is not embedded, since its hundreds of methods would take seconds to compile.
	client goredis.UniversalClient
}

func (p pinningScripter) Eval(ctx context.Context, script string, keys []string, args ...any) *goredis.Cmd {
	cmd := p.client.Pipeline().Eval(ctx, script, keys, args...)
	_ = p.client.Process(ctx, pin(cmd))
	return cmd
}

func (p pinningScripter) EvalSha(ctx context.Context, hash string, keys []string, args ...any) *goredis.Cmd {
	cmd := p.client.Pipeline().EvalSha(ctx, hash, keys, args...)
	_ = p.client.Process(ctx, pin(cmd))
	return cmd
}
