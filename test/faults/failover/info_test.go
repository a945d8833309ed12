package failover_test

// Servers that imitate Redis leave fields out of INFO, or fill them differently. These tests put Lua
// before each script that does the same.

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// imitation is Lua that edits the variable info, which has a section of INFO. It also refuses undeclared keys.
const imitation = `local declared = {}
for _, key in ipairs(KEYS) do declared[key] = true end
local redis = (function(real)
  local function try(name, ...)
    if name == 'INFO' then
      local info = real.call(name, ...)
      %s
      return info
    elseif name ~= 'TIME' and name ~= 'PUBLISH' and not declared[(...)] then
      return {err = 'ERR script tried accessing undeclared key'}
    end
    return real.pcall(name, ...)
  end
  local function call(...)
    local reply = try(...)
    return type(reply) == 'table' and reply.err and error(reply) or reply
  end
  return {call = call, pcall = try, sha1hex = real.sha1hex, error_reply = real.error_reply}
end)(redis)
`

// imitating returns a backend whose scripts see INFO after the Lua that edits points to. The server
// never has those scripts under the hashes that the backend knows, so it always sends their texts.
func imitating(t *testing.T, s *redistest.Server, maxTTL time.Duration, edits *atomic.Pointer[string]) *redis.Backend {
	client := s.Client()
	client.AddHook(scriptHook{func(cmd goredis.Cmder, text string) {
		cmd.Args()[1] = fmt.Sprintf(imitation, *edits.Load()) + text
	}})
	return backendOn(t, client, redis.Options{MaxTTL: maxTTL})
}

func without(field string) string {
	return fmt.Sprintf(`info = string.gsub(info, '\n%s:[^\n]*', '')`+"\n", field)
}

func with(field, value string) string {
	return fmt.Sprintf(`info = string.gsub(info, '\n%[1]s:[^\r]*', '\n%[1]s:%s')`+"\n", field, value)
}

// oddInfo returns edits of the fields that the guard reads, and the IDs of a server's nth process.
func oddInfo(seed uint64, process int) (edits string) {
	random := rand.New(rand.NewPCG(seed, 0))
	id := fmt.Sprint("process", process)
	for _, f := range []struct {
		name   string
		values []string
	}{
		{"run_id", []string{id, id, "", "-", "two words", "a-" + id}},
		{"master_replid", []string{id, id, "", "?", "constant"}},
		{"master_replid2", []string{"0", "", id}},
		{"uptime_in_seconds", []string{"0", "-5", "99999999999999", "soon"}},
		{"role", []string{"master", "primary"}},
		{"connected_slaves", []string{`2\r\nslave0:ip=a,port=1,state=online,lag=90\r\nslave1:ip=b,port=1,state=online,lag=70`}},
		{"repl_backlog_active", []string{"0", "1"}},
		{"maxmemory", []string{"0", "1", "", "4G"}},
		{"maxmemory_policy", []string{"noeviction", "eviction"}},
		{"used_memory", []string{"1", "1.5M"}},
		{"evicted_keys", []string{"0", "7", ""}},
		{"aof_enabled", []string{"1"}},
		{"cmdstat_hello", []string{`1\r\ncmdstat_replicaof:none`, `1\r\ncmdstat_slaveof:calls=2`}},
	} {
		if i := random.IntN(len(f.values) + 1); i < len(f.values) {
			edits += with(f.name, f.values[i])
		} else {
			edits += without(f.name)
		}
	}
	return edits
}

func TestHealthyServerGrantsLocksWhateverItsInfoSays(t *testing.T) {
	onServers(t, func(t *testing.T, f redistest.Flavour) {
		const maxTTL = 50 * time.Millisecond
		s := startServers(t, f, 1)[0]
		for seed := range uint64(effort.Rounds(150)) {
			var edits atomic.Pointer[string]
			running := imitating(t, s, maxTTL, &edits)
			// The server restarts with its data, and is then replaced by another kind of server.
			for process, kind := range []uint64{seed, seed, seed + 1000} {
				edits.Store(new(oddInfo(kind, process)))
				for _, b := range []*redis.Backend{running, imitating(t, s, maxTTL, &edits)} {
					want := backend.Lease{Key: fmt.Sprintf("%p %d", b, process), Owner: "o", TTL: maxTTL}
					ctx, cancel := context.WithTimeout(t.Context(), redistest.Patience)
					_, err := b.Acquire(ctx, want)
					// A pause that has an end is the only reason to wait.
					for pauses := 0; backend.UnavailableFor(err) > 0 && pauses < 3; pauses++ {
						time.Sleep(min(backend.UnavailableFor(err), 2*maxTTL))
						_, err = b.Acquire(ctx, want)
					}
					if cancel(); err != nil {
						t.Fatalf("seed %d, process %d: %v\n%s", seed, process, err, *edits.Load())
					}
				}
			}
		}
	})
}

func TestDragonflyIsGuarded(t *testing.T) {
	onServers(t, func(t *testing.T, f redistest.Flavour) {
		s := startServers(t, f, 1)[0]
		var edits atomic.Pointer[string]
		edits.Store(new(without("run_id") + without("master_replid2")))
		b := imitating(t, s, 10*time.Minute, &edits)
		must(t, b.Release(t.Context(), mustAcquire(t, b, newLease(b, "k"))))
		mustDo(t, s, "save")
		s.Restart()
		err := tryAcquire(t, imitating(t, s, 10*time.Minute, &edits), "k")
		if wantQuarantine(t, "Acquire", err); !errors.Is(err, backend.ErrUnavailable) || strings.Contains(err.Error(), "is new") {
			t.Errorf("got %v, want a pause after a loss", err)
		}
	})
}
