package redis

import (
	"context"
	crand "crypto/rand"
	"sync"
	"sync/atomic"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend/redis/internal/client"
	"github.com/distmutex/distmutex/internal/wake"
)

// server holds what all protocols share: the client, the state of owners, and the subscribers.
type server struct {
	*client.Client
	maxTTL time.Duration

	// keepCounter is how long a released key's token counter is kept: see Options.keepCounter.
	keepCounter time.Duration

	turnLife       time.Duration // the constant turnLife, unless a test lengthens it
	clockReachArg  any           // clockReach in microseconds, converted once for all acquires
	owners         ownerTracker
	contended      contendedKeys
	subscribers    subscribers
	inboxes        inboxChoice
	quarantineLog  *quarantineLog // nil without Options.Quarantine
	replicas       int            // see Options.Replicas
	unsharded      bool           // see Options.Unsharded
	gapsForWriters bool           // see Options.Gaps
	hasScripts     bool           // the server runs scripts, and so has token counters

	// sentScripts is the set of scripts, by hash, that were already sent in full with EVAL.
	sentScripts sync.Map

	mgetRefusedAt atomic.Pointer[time.Time] // nil if the server has never refused MGET
}

func newServer(c *client.Client, o Options) *server {
	s := &server{Client: c, maxTTL: o.MaxTTL, keepCounter: o.keepCounter(), turnLife: turnLife, unsharded: o.Unsharded, gapsForWriters: o.Gaps, hasScripts: !o.Plain}
	s.owners = ownerTracker{client: c, maxTTL: o.MaxTTL, states: make(map[ownerID]*ownerState), undos: make(map[ownerID]int)}
	s.clockReachArg = s.clockReach().Microseconds()
	s.contended.life = contentionLife
	s.subscribers.client = c
	s.subscribers.main = wake.New(wake.Config{
		Redis: c.Redis, Name: c.Name, Log: o.Logger, Go: c.Go, ClosedConns: c.ClosedConns, Inbox: inboxPrefix + crand.Text(),
		SpareBeats: idleHeartbeats, Calls: c.BegunCalls,
	})
	s.replicas = o.Replicas
	if o.Quarantine {
		s.quarantineLog = newQuarantineLog(c.Name, o.Logger, o.Quorum.OnNode)
	}
	return s
}

// runScript runs a script. It sends the text the first time, so that a first renewal does not
// spend a round trip on NOSCRIPT. After that it sends the hash, and the text only if the server
// lacks it: after SCRIPT FLUSH or a restart, or on another node of a cluster.
func (s *server) runScript(ctx context.Context, script script, keys []string, owner *secretArg, args ...any) (reply, error) {
	if s.quarantineLog != nil && script.inTenure != nil {
		return s.runInTenure(ctx, *script.inTenure, keys, owner, args)
	}
	replicas := 0
	if s.replicas > 0 && script.replicated != nil {
		script = *script.replicated
		replicas = s.replicas
	}
	command := any("evalsha")
	body := script.hash
	if _, sent := s.sentScripts.LoadOrStore(script.hash, true); !sent {
		command = "eval"
		body = script.text
	}
	values, err := s.sendScript(ctx, command, body, keys, owner, args, replicas)
	if isNoScript(err) {
		s.sentScripts.Clear() // the server has lost the other scripts too
		s.sentScripts.Store(script.hash, true)
		owner.noteAnswered()
		values, err = s.sendScript(ctx, "eval", script.text, keys, owner, args, replicas)
	}
	if err != nil {
		return reply{}, explainDeniedInScript(err, script.text, s.canSuggestPlain())
	}
	return script.forms.parse(values)
}

// runDetached runs a script that has no owner, and whose late arrival does no harm. It returns when
// ctx ends, and leaves nothing that a shared pipeline or Close would wait for.
func (s *server) runDetached(ctx context.Context, script script, key string, args ...any) (reply, error) {
	answer := make(chan *goredis.Cmd, 1)
	go func() {
		ctx, cancel := client.Outlast(ctx)
		defer cancel()
		_ = s.Observe(ctx, func() error {
			cmd := s.Redis.Eval(ctx, script.text, []string{key}, append([]any{""}, args...)...)
			answer <- cmd
			return cmd.Err()
		})
	}()
	select {
	case <-ctx.Done():
		return reply{}, ctx.Err()
	case cmd := <-answer:
		values, err := valuesOf(cmd)
		if err != nil {
			return reply{}, explainDeniedInScript(err, script.text, s.canSuggestPlain())
		}
		return script.forms.parse(values)
	}
}

func isNoScript(err error) bool { return err != nil && goredis.HasErrorPrefix(err, "NOSCRIPT") }

// sendScript sends a script. command is "evalsha" if script is a hash, and "eval" if it is the
// text. If replicas is not zero, that many replicas must confirm the script.
func (s *server) sendScript(ctx context.Context, command, script any, keys []string, owner *secretArg, args []any, replicas int) ([]any, error) {
	all := make([]any, 0, 4+len(keys)+len(args))
	all = append(all, command, script, len(keys))
	for _, k := range keys {
		all = append(all, k)
	}
	all = append(append(all, owner), args...)
	var values []any
	err := s.onPrimary(func() (err error) {
		cmd := goredis.NewCmd(ctx, all...)
		var request goredis.Cmder = redactedCmd{cmd}
		if replicas > 0 {
			request = client.Replicated{Cmder: request, Replicas: replicas}
		}
		if err := s.doAndDetectNativeDelete(ctx, keys[0], request); err != nil {
			return err
		}
		values, err = valuesOf(cmd)
		if client.IsReadOnly(err) {
			owner.noteAnswered()
		}
		return err
	})
	return values, err
}

// valuesOf returns the status and the fields of a script's reply. A bare number is short for the
// status 2 with that number: see lua/acquire.lua.
func valuesOf(cmd *goredis.Cmd) ([]any, error) {
	value, err := cmd.Result()
	if _, isNumber := value.(int64); isNumber && err == nil {
		return []any{int64(2), value}, nil
	}
	return cmd.Slice()
}
