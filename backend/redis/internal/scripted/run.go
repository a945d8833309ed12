package scripted

import (
	"context"
	"errors"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/internal/quarantine"
	"github.com/distmutex/distmutex/backend/redis/internal/client"
	"github.com/distmutex/distmutex/backend/redis/internal/guard"
	"github.com/distmutex/distmutex/backend/redis/internal/server"
)

// runScript runs a script. Outside a quorum, it runs the guarded variant if there is one. A quorum needs
// the guard only for Acquire, which calls runGuarded itself.
func (s *Protocol) runScript(ctx context.Context, script *script, keys []string, owner *server.Secret, args ...any) (server.Reply, error) {
	if script.guarded != nil && s.Guard() != nil {
		return s.runGuarded(ctx, script, keys, owner, args)
	}
	return s.runOnTerms(ctx, script, nil, keys, owner, args)
}

// runInOrder runs a script that may grant the lock or a place in a queue, after the owner's earlier calls.
func (s *Protocol) runInOrder(ctx context.Context, want backend.Lease, script *script, keys []string, value *server.Secret, args ...any) (server.Reply, error) {
	return s.Owners.AskForGrant(ctx, want, value, func() (server.Reply, error) { return s.runScript(ctx, script, keys, value, args...) })
}

// askInOrder is like runInOrder, for a script that leaves nothing to release.
func (s *Protocol) askInOrder(ctx context.Context, want backend.Lease, script *script, keys []string, owner *server.Secret) (server.Reply, error) {
	return s.Owners.Ask(ctx, want, func() (server.Reply, error) { return s.runScript(ctx, script, keys, owner) })
}

// runGuarded runs a script under the server's guard, if it has one.
func (s *Protocol) runGuarded(ctx context.Context, script *script, keys []string, owner *server.Secret, args []any) (server.Reply, error) {
	if s.Checker == nil {
		return s.runOnTerms(ctx, script, nil, keys, owner, args)
	}
	call := guard.Call{Key: keys[0], Purpose: script.purpose}
	for {
		var err error
		if call, err = s.Checker.Before(ctx, call); err != nil {
			s.dropStaleWaiters(ctx, call.Key, guard.StaleBefore(err))
			return s.withVerdict(server.Reply{}, err)
		}
		r, err := s.runOnTerms(ctx, script, call.Terms, keys, owner, args)
		if guard.IsMismatch(err, call.Terms) {
			owner.NoteAnswered()
		}
		if call, err = s.Checker.After(ctx, call, r.Time, err); err != guard.ErrRepeat {
			return s.withVerdict(r, err)
		}
	}
}

// withVerdict combines a reply with what the guard has said of it. If a quorum must not count the reply,
// that is not an error of the request, so it goes into the reply's QuarantineErr.
func (s *Protocol) withVerdict(r server.Reply, err error) (server.Reply, error) {
	if err == nil {
		return r, nil
	}
	if _, uncounted := errors.AsType[*quarantine.Error](err); uncounted && s.isGuardedNode() {
		return server.Reply{QuarantineErr: err}, nil
	}
	return server.Reply{}, err
}

// RunCheck is guard.Config.RunCheck.
func (s *Protocol) RunCheck(ctx context.Context, key string, t *guard.Terms) (time.Time, error) {
	r, err := s.runOnTerms(ctx, checkOnlyScript, t, []string{key}, &server.Secret{}, nil)
	return r.Time, err
}

// ScriptError is a server's refusal of a script, with the script's source, of which the refusal may name a line.
type ScriptError struct {
	Text string
	error
}

func (e ScriptError) Unwrap() error { return e.error }

// runOnTerms runs a script, or its guarded variant if there are terms. It sends the hash, and then the
// text if the server lacks the script: after SCRIPT FLUSH or a restart, or on another node of a
// cluster. One caller of a burst sends the text, and the others wait for that and send the hash again.
func (s *Protocol) runOnTerms(ctx context.Context, script *script, t *guard.Terms, keys []string, owner *server.Secret, args []any) (server.Reply, error) {
	if t != nil {
		script = script.guarded
	}
	replicas := 0
	if s.Replicas > 0 && script.replicated != nil {
		script = script.replicated
		replicas = s.Replicas
	}
	args = append(append(make([]any, 0, 16), owner), args...)
	send := func(use scriptUse) ([]any, error) {
		return s.sendScript(ctx, script.command(t, use, keys, args), keys[0], owner, replicas)
	}
	use := s.noteUse(script)
	values, err := send(use)
	if isNoScript(err) {
		if use == repeatedUse {
			s.usedScripts.Clear() // the server has lost the other scripts too
			s.noteUse(script)
		}
		id, loaded := loadID{script, s.Route(keys[0])}, make(chan struct{})
		if other, isLoading := s.loads.LoadOrStore(id, loaded); !isLoading {
			defer close(loaded)
			defer s.loads.Delete(id)
		} else if !script.isUrgent {
			limited, cancel := context.WithTimeout(ctx, maxLoadWait)
			defer cancel()
			_ = client.WaitFor(limited, other.(chan struct{}))
			values, err = send(firstUse)
		}
	}
	if isNoScript(err) {
		values, err = send(afterNoScript)
	}
	if client.IsReply(err) {
		return server.Reply{}, ScriptError{script.text, err}
	} else if err != nil {
		return server.Reply{}, err
	}
	return script.forms.parse(values)
}

// loadID names a script on one primary.
type loadID struct {
	script  *script
	primary *client.Node
}

// maxLoadWait is how long a caller waits for another's text, whose connection may be dead.
const maxLoadWait = 750 * time.Millisecond

// scriptUse says what the client knows of the server's copy of a script that it is about to send.
type scriptUse int

const (
	repeatedUse   scriptUse = iota // the server probably has the script
	firstUse                       // the server has it if another client has sent it
	afterNoScript                  // the server lacks it
)

func (s *Protocol) noteUse(script *script) scriptUse {
	if _, used := s.usedScripts.LoadOrStore(script.hash, true); used {
		return repeatedUse
	}
	return firstUse
}

// firstKeyArg is the position of a script's first key in its command.
const firstKeyArg = 3

// command returns the command that runs the script under the terms t, which may be nil.
func (s *script) command(t *guard.Terms, use scriptUse, keys []string, args []any) []any {
	guardKeys, guardArgs := t.Parts(use != repeatedUse)
	keyCount := len(keys) + len(guardKeys)
	command := append(make([]any, 0, firstKeyArg+keyCount+len(args)+len(guardArgs)), "evalsha", s.hash, keyCount)
	cantRiskNoScript := use == firstUse && s.isUrgent
	if use == afterNoScript || cantRiskNoScript {
		command[0], command[1] = "eval", s.text
	}
	for _, key := range keys {
		command = append(command, key)
	}
	return append(append(append(command, guardKeys...), args...), guardArgs...)
}

func isNoScript(err error) bool { return err != nil && goredis.HasErrorPrefix(err, "NOSCRIPT") }

// sendScript sends a command that runs a script for key. If replicas is not zero, that many replicas
// must confirm the script.
func (s *Protocol) sendScript(ctx context.Context, command []any, key string, owner *server.Secret, replicas int) ([]any, error) {
	var values []any
	err := s.OnPrimary(func() (err error) {
		cmd := goredis.NewCmd(ctx, command...)
		var request goredis.Cmder = server.RedactedCmd{Cmd: cmd}
		if replicas > 0 {
			request = client.Replicated{Cmder: request, Replicas: replicas}
		}
		if err := s.DoAndDetectNativeDelete(ctx, key, request); err != nil {
			return err
		}
		values, err = valuesOf(cmd)
		if client.IsReadOnly(err) || isNoScript(err) {
			owner.NoteAnswered()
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
