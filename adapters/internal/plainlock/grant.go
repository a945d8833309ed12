package plainlock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/internal/redisclient"
)

const (
	// surveyScript identifies the process that has KEYS[1]. On a replica it tries a write that can't
	// succeed, since the error READONLY makes go-redis look for the primary.
	surveyScript = `local info = redis.pcall('INFO')
local function field(name) return type(info) == 'string' and string.match(info, '\n' .. name .. ':(%w+)') or '' end
local write = field('role') == 'slave' and redis.pcall('SET', KEYS[1], '', 'NX', 'XX')
return write and string.find(write.err or '', 'READONLY') and write or {field('run_id'), field('master_replid'),
  field('master_replid2'), field('uptime_in_seconds'), field('redis_version'), field('dragonfly_version')}`

	// checkFormat ends a script unless the server has the given run ID, and was not promoted since it had the
	// given replication ID. Before version 5, Redis lets a script write after INFO only after replicate_commands.
	// The script then looks at its keys, since the first look of the pause is three round trips away. Its last
	// argument is the Token.
	checkFormat = `if redis.replicate_commands then redis.replicate_commands() end
local function field(section, name) return string.match(tostring(redis.pcall('INFO', section)), '\n' .. name .. ':(%%w+)') or '' end
if field('server', 'run_id') ~= '%s' or field('replication', 'master_replid') ~= '%s' and string.find(field('replication', 'master_replid2'), '[^0]') then
  local token = ARGV[#ARGV]
  for _, key in ipairs(KEYS) do
    local holder = redis.pcall('GET', key)
    if type(holder) == 'string' and (token == '' or string.sub(holder, 1, #token) ~= token) then
      return redis.error_reply('` + changedAndTaken + `')
    end
  end
  return redis.error_reply('NOSCRIPT the server has changed')
end
`

	// changedAndTaken has a code of its own, since go-redis replaces the text of each NOSCRIPT.
	changedAndTaken = "TAKEN the server has changed, and has the key"
)

// parseSurvey takes the reply of surveyScript.
func parseSurvey(facts []string) process {
	if len(facts) != 6 {
		return process{}
	}
	runID, replID, formerReplID, dragonflyVersion := facts[0], facts[1], facts[2], facts[5]
	uptime, _ := strconv.Atoi(facts[3])
	majorVersion, _ := strconv.Atoi(facts[4])
	return process{
		runID: runID, replID: replID, uptime: time.Duration(max(uptime-1, 0)) * time.Second,
		wasPromoted: strings.Trim(formerReplID, "0") != "", keepsScripts: majorVersion < 7 || dragonflyVersion != "",
	}
}

// Grant is a script that takes a lock, and answers 0 if the lock is taken.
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
	cmd := r.runUnlessPaused(ctx, c, g)
	switch {
	case cmd == nil || cmd.Err() == nil:
		return cmd
	case errors.Is(cmd.Err(), ErrPaused):
		return goredis.NewCmdResult(nil, r.lookInPause(ctx, c, &g.looker, cmd.Err()))
	case IsTimeout(cmd.Err()):
		return goredis.NewCmdResult(nil, g.timeoutError(cmd.Err(), r.Expiry))
	}
	return cmd
}

func (r Grant) runUnlessPaused(ctx context.Context, c *goredis.Client, g *guard) (cmd *goredis.Cmd) {
	server := g.update((*serverState).noteTry)
	switch err := server.pauseError(r.Expiry); {
	case time.Now().Before(server.unguardedUntil):
		return nil
	case err != nil:
		return goredis.NewCmdResult(nil, err)
	case server.runID != "" && !server.needsSurvey:
		cmd = r.runOnKnown(ctx, c, g, server)
		isTaken := goredis.HasErrorPrefix(cmd.Err(), changedAndTaken)
		if !isTaken && !goredis.HasErrorPrefix(cmd.Err(), "NOSCRIPT") && !isRefusal(cmd.Err()) {
			return cmd
		}
		// ctx may be over by now. Then the next try has to begin with the survey, or no try would get to it.
		g.update((*serverState).noteRefusedScript)
		if isTaken {
			r.Script = "return 0" // the try is refused, and only surveys for the sake of later ones
			defer func() { cmd = goredis.NewCmdResult(nil, ErrSeenTaken) }()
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

// runOnKnown runs the script with one request, or gets NOSCRIPT if the server has changed. Usually
// it is proof enough that the server knows the text with its run ID. Otherwise the script asks INFO.
func (r Grant) runOnKnown(ctx context.Context, c *goredis.Client, g *guard, known serverState) *goredis.Cmd {
	mayHaveFailedBack := time.Since(known.lastRun) >= minFailbackTime
	if known.keepsScripts || mayHaveFailedBack {
		r.Args = append(slices.Clip(r.Args), r.Token)
		return r.send(ctx, g, c.Eval, fmt.Sprintf(checkFormat, known.runID, known.replID)+r.Script)
	}
	return r.send(ctx, g, c.EvalSha, redisclient.NewScript(r.textFor(known.runID)).Hash())
}

// surveyAndRun needs a single connection. Otherwise a successor could get the text that names the
// surveyed process, and would then pass for that process with all clients.
func (r Grant) surveyAndRun(ctx context.Context, conn *goredis.Tx, g *guard, last serverState) *goredis.Cmd {
	key := cmp.Or(last.surveyKey, r.Keys[0])
	facts, err := conn.Eval(ctx, surveyScript, []string{key}).StringSlice()
	found, isFirst := parseSurvey(facts), last.runID == ""
	_, unreachable := errors.AsType[net.Error](err)
	refusesOnlyFirstKey := isFirst && isRefusal(err) && !strings.Contains(err.Error(), " command")
	hidesProcess := isRefusal(err) && !refusesOnlyFirstKey || err == nil && found.runID == ""
	switch {
	case hidesProcess:
		g.update(func(s *serverState) { s.unguardedUntil = time.Now().Add(surveyRetryPause) })
		return nil
	case isFirst && err != nil && !unreachable: // as for a refused key, or from a mock that expects no survey
		return nil
	case err != nil:
		return goredis.NewCmdResult(nil, err)
	case !isFirst && found.history() != last.history():
		found.isDisposable = redisclient.NewScript(redisclient.DisposableScript(found.runID)).EvalSha(ctx, conn, []string{key}).Err() == nil
	}
	server := g.update(func(s *serverState) { s.noteSurvey(key, found) })
	if err := server.pauseError(r.Expiry); err != nil {
		return goredis.NewCmdResult(nil, err)
	}
	return r.send(ctx, g, conn.Eval, r.textFor(found.runID))
}

// send calls Eval with a text of the script, or EvalSha with its hash, and tells g if it has run.
func (r Grant) send(ctx context.Context, g *guard, eval func(context.Context, string, []string, ...any) *goredis.Cmd, script string) *goredis.Cmd {
	sent, cmd := time.Now(), eval(ctx, script, r.Keys, r.Args...)
	if cmd.Err() == nil {
		g.update(func(s *serverState) { s.noteRun(sent) })
	}
	return cmd
}

func (r Grant) textFor(runID string) string { return r.Script + "\n-- " + runID }

// IsTimeout reports whether a try has run out of time. The server may have granted it all the same.
func IsTimeout(err error) bool {
	return errors.Is(err, context.DeadlineExceeded) || errors.Is(err, os.ErrDeadlineExceeded)
}

// isRefusal reports whether err says that the server will not run a script of the guard.
func isRefusal(err error) bool {
	return goredis.HasErrorPrefix(err, "NOPERM") || goredis.HasErrorPrefix(err, "unknown command") || goredis.HasErrorPrefix(err, "MOVED")
}
