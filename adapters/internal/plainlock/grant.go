package plainlock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/internal/redisclient"
)

// checkFormat goes before a lock's script, and takes the run ID and the replication ID of the known server.
// If this is another process, or was promoted since, the lock's script does not run. The reply is then an
// array with the value of each key, or "" for a missing one, which serves as the first look of the pause.
// On a key that exists it tries a write that can't succeed, so that a replica answers READONLY instead.
//
// Before version 5, Redis lets a script write after INFO only if it has called replicate_commands.
const checkFormat = `if redis.replicate_commands then redis.replicate_commands() end
local function field(section, name) return string.match(tostring(redis.pcall('INFO', section)), '\n' .. name .. ':(%%w+)') or '' end
if field('server', 'run_id') ~= '%s' or field('replication', 'master_replid') ~= '%s' and string.find(field('replication', 'master_replid2'), '[^0]') then
  local values = {}
  for i, key in ipairs(KEYS) do
    local value = redis.pcall('GET', key)
    values[i] = type(value) == 'string' and value or ''
    if values[i] ~= '' then redis.call('SET', key, '', 'NX') end
  end
  return values
end
`

// Grant is a script that takes a lock, and answers 0 if the lock is taken. It never answers an array.
type Grant struct {
	Script string
	Keys   []string
	Args   []any
	Expiry time.Duration
	Token  string // a key whose value begins with it is the caller's own; empty if none is
}

// Run runs the script, unless the server may have forgotten a lock with the same expiry. In that
// pause it fails with ErrSeenTaken if it sees that a key is taken, and otherwise with ErrPaused.
//
// It returns nil if the caller has to send the original library's command: if the server can't be
// identified, or if the client is of another type, which may be a mock or lead to several servers.
func (r Grant) Run(ctx context.Context, client goredis.Scripter) *goredis.Cmd {
	c, ok := client.(*goredis.Client)
	if !ok || r.Expiry <= 0 {
		return nil
	}
	g := guardOf(c)
	server := g.update((*serverState).noteTry)
	if time.Now().Before(server.unguardedUntil) {
		return nil
	}
	if pause := server.pauseError(r.Expiry); pause != nil {
		return goredis.NewCmdResult(nil, r.lookInPause(ctx, c, &g.looker, pause, false))
	}
	cmd := r.runUnlessReplaced(ctx, c, g, server)
	switch {
	case cmd == nil || cmd.Err() == nil:
		return cmd
	case errors.Is(cmd.Err(), ErrPaused):
		return goredis.NewCmdResult(nil, r.lookInPause(ctx, c, &g.looker, cmd.Err(), true))
	case isTimeout(cmd.Err()):
		return goredis.NewCmdResult(nil, g.timeoutError(cmd.Err(), r.Expiry))
	}
	return cmd
}

// runUnlessReplaced runs the script, unless it finds a successor of the known server that has to pause.
func (r Grant) runUnlessReplaced(ctx context.Context, c *goredis.Client, g *guard, server serverState) (cmd *goredis.Cmd) {
	if server.runID != "" && !server.needsSurvey {
		cmd = r.runOnKnown(ctx, c, g, server)
		values, hasChanged := cmd.Val().([]any)
		if !hasChanged && !goredis.HasErrorPrefix(cmd.Err(), "NOSCRIPT") && !isRefusal(cmd.Err()) {
			return cmd
		}
		// ctx may be over by now. Then the next try has to begin with the survey, or no try would get to it.
		g.update((*serverState).noteRefusedScript)
		if slices.ContainsFunc(values, func(value any) bool { return r.isAnothers(fmt.Sprint(value)) }) {
			// This try is refused. It surveys all the same, so that the pause begins now, and not with the next try.
			_ = redisclient.Watch(ctx, c, func(conn *goredis.Tx) error {
				_, err := g.survey(ctx, conn, server, r.Keys[0])
				return err
			})
			return goredis.NewCmdResult(nil, ErrSeenTaken)
		}
	}
	for resends := c.Options().MaxRetries; ; resends-- {
		// Without keys, Watch only lends a connection. Client.Conn would change the client's options without their mutex.
		_ = redisclient.Watch(ctx, c, func(conn *goredis.Tx) error { cmd = r.surveyAndRun(ctx, conn, g, server); return nil })
		// go-redis can't resend on a single connection. This text shows that it would have done so.
		if cmd == nil || !strings.Contains(fmt.Sprint(cmd.Err()), "Conn is in a bad state") {
			return cmd
		} else if resends <= 0 {
			return goredis.NewCmdResult(nil, cmp.Or(errors.Unwrap(cmd.Err()), cmd.Err()))
		}
	}
}

// isAnothers reports whether a key with this value has another holder than the caller. A missing key has the value "".
func (r Grant) isAnothers(value string) bool {
	isOwn := r.Token != "" && strings.HasPrefix(value, r.Token)
	return value != "" && !isOwn
}

// runOnKnown runs the script with one request, unless the server has changed. Usually it is proof enough that
// the server knows the text with its run ID, and a successor answers NOSCRIPT. Otherwise the script asks INFO.
func (r Grant) runOnKnown(ctx context.Context, c *goredis.Client, g *guard, known serverState) *goredis.Cmd {
	mayHaveFailedBack := time.Since(known.lastRun) >= minFailbackTime
	if known.keepsScripts || mayHaveFailedBack {
		return r.send(ctx, g, c.Eval, fmt.Sprintf(checkFormat, known.runID, known.replID)+r.Script)
	}
	return r.send(ctx, g, c.EvalSha, redisclient.NewScript(r.textFor(known.runID)).Hash())
}

// surveyAndRun needs a single connection. Otherwise a successor could get the text that names the
// surveyed process, and would then pass for that process with all clients.
func (r Grant) surveyAndRun(ctx context.Context, conn *goredis.Tx, g *guard, last serverState) *goredis.Cmd {
	runID, err := g.survey(ctx, conn, last, r.Keys[0])
	if err == errUnidentified {
		return nil
	}
	if err := cmp.Or(err, g.pauseError(r.Expiry)); err != nil {
		return goredis.NewCmdResult(nil, err)
	}
	return r.send(ctx, g, conn.Eval, r.textFor(runID))
}

// send calls Eval with a text of the script, or EvalSha with its hash, and tells g if it has run.
func (r Grant) send(ctx context.Context, g *guard, eval func(context.Context, string, []string, ...any) *goredis.Cmd, script string) *goredis.Cmd {
	sent, cmd := time.Now(), eval(ctx, script, r.Keys, r.Args...)
	if _, hasChanged := cmd.Val().([]any); cmd.Err() == nil && !hasChanged {
		g.update(func(s *serverState) { s.noteRun(sent) })
	}
	return cmd
}

func (r Grant) textFor(runID string) string { return r.Script + "\n-- " + runID }

// isTimeout reports whether a try has run out of time. The server may have granted it all the same.
func isTimeout(err error) bool {
	return errors.Is(err, context.DeadlineExceeded) || errors.Is(err, os.ErrDeadlineExceeded)
}

// isRefusal reports whether err says that the server will not run a script of the guard.
func isRefusal(err error) bool {
	return goredis.HasErrorPrefix(err, "NOPERM") || goredis.HasErrorPrefix(err, "unknown command") || goredis.HasErrorPrefix(err, "MOVED")
}
