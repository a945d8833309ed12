package plainlock

import (
	"cmp"
	"context"
	"errors"
	"net"
	"strconv"
	"strings"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/internal/redisclient"
)

// surveyScript identifies the process that has KEYS[1]. On a replica it tries a write that can't
// succeed, since the error READONLY makes go-redis look for the primary.
const surveyScript = `local info = redis.pcall('INFO')
local function field(name) return type(info) == 'string' and string.match(info, '\n' .. name .. ':(%w+)') or '' end
local write = field('role') == 'slave' and redis.pcall('SET', KEYS[1], '', 'NX', 'XX')
return write and string.find(write.err or '', 'READONLY') and write or {field('run_id'), field('master_replid'),
  field('master_replid2'), field('uptime_in_seconds'), field('redis_version'), field('dragonfly_version')}`

// errUnidentified is the error of a survey after which the lock has to do without the guard.
var errUnidentified = errors.New("the server does not identify itself")

// survey asks the server on conn which process it is, and begins a pause if that has replaced the last one.
// It returns the process's run ID. firstKey is the key to use if this is the client's first survey.
func (g *guard) survey(ctx context.Context, conn *goredis.Tx, last serverState, firstKey string) (runID string, err error) {
	key := cmp.Or(last.surveyKey, firstKey)
	facts, err := conn.Eval(ctx, surveyScript, []string{key}).StringSlice()
	found, isFirst := parseSurvey(facts), last.runID == ""
	_, unreachable := errors.AsType[net.Error](err)
	refusesOnlyFirstKey := isFirst && isRefusal(err) && !strings.Contains(err.Error(), " command")
	hidesProcess := isRefusal(err) && !refusesOnlyFirstKey || err == nil && found.runID == ""
	switch {
	case hidesProcess:
		g.update(func(s *serverState) { s.unguardedUntil = time.Now().Add(surveyRetryPause) })
		return "", errUnidentified
	case isFirst && err != nil && !unreachable: // as for a refused key, or from a mock that expects no survey
		return "", errUnidentified
	case err != nil:
		return "", err
	case !isFirst && found.history() != last.history():
		found.isDisposable = redisclient.NewScript(redisclient.DisposableScript(found.runID)).EvalSha(ctx, conn, []string{key}).Err() == nil
	}
	g.update(func(s *serverState) { s.noteSurvey(key, found) })
	return found.runID, nil
}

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
