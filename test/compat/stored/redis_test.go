package stored

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// redisKey is a stored key. If it has a score, it is a sorted set with value as a member.
//
// Some texts depend on the server, so put replaces them: RUN_ID and REPL_ID by its IDs, NOW_MS and
// NOW_US by its time, and END_MS by the end of storedTerm.
type redisKey struct {
	name, value, score string
	life               time.Duration // zero means no expiry
}

const counterLife = storedTerm + 24*time.Hour

// redisLocks has the format of commit f9e81ba. ann holds "held". She also holds "awaited", for
// which bob has queued, and the attempt "late" for "free" was released before it arrived.
var redisLocks = []redisKey{
	{name: "held", value: "\x00unawaited\x00ann", life: storedTerm},
	{name: "distmutex:1:token\x00{held}\x00", value: "4000000000000000", life: counterLife},
	{name: "awaited", value: "ann", life: storedTerm},
	{name: "distmutex:1:token\x00{awaited}\x00", value: "4000000000000000", life: counterLife},
	{name: "distmutex:1:line\x00{awaited}\x00", score: "NOW_US", life: storedTerm,
		value: "8890524057747451 distmutex:1:wake:EWWQ6MCQEDKM33UBOM2F6VMJCX 30000 0 bob"},
	{name: "distmutex:1:token\x00{free}\x00", value: "4000000000000000", life: counterLife},
	{name: "distmutex:1:dead\x00{free}\x00", value: "\x00unawaited\x00late", score: "END_MS", life: storedTerm},
	{name: "distmutex:1:source\x00{elsewhere}\x00", value: "4000000000000000", life: counterLife},
}

// redisQuorumNode has the format of commit f9e81ba. The node was declared new. ann holds "held",
// and another client has queued for it.
var redisQuorumNode = []redisKey{
	{name: "distmutex:1:node\x00", value: "RUN_ID REPL_ID 2TV746IE3WEXDLGLPC2SQUHFJE 0 0 30000"},
	{name: "held", value: "ann", life: storedTerm},
	{name: "distmutex:1:token\x00{held}\x00", value: "4000000000000000", life: counterLife},
	{name: "distmutex:1:queue\x00{held}\x00", score: "NOW_US", life: storedTerm,
		value: "NOW_US-smbaz1pbzek2 distmutex:1:wake:3SDIQVKAISYA6H4IBE3XID22TY"},
	{name: "distmutex:1:token\x00{free}\x00", value: "4000000000000000", life: counterLife},
}

// redisReaders has the format of commit 8b9103b. ann and bob hold "read". ann has parked "parked",
// and her hold of "revoked" was revoked.
var redisReaders = []redisKey{
	{name: "read", value: "\x00unawaited\x00\x00readers\x004000000000000000 NOW_MS NOW_US 0", life: storedTerm},
	{name: "distmutex:1:token\x00{read}\x00", value: "4000000000000000", life: counterLife},
	{name: "distmutex:1:holders\x00{read}\x00", value: "744cb9a9fb3d5583744ea3ece9b4d819d90bdee2", score: "END_MS", life: storedTerm},
	{name: "distmutex:1:holders\x00{read}\x00", value: "48181acd22b3edaebc8a447868a7df7ce629920a", score: "END_MS", life: storedTerm},

	{name: "parked", value: "ann", life: storedTerm},
	{name: "distmutex:1:token\x00{parked}\x00", value: "4000000000000000", life: counterLife},
	{name: "distmutex:1:park\x00{parked}\x00", value: "744cb9a9fb3d5583744ea3ece9b4d819d90bdee2 4000000000000000 NOW_MS", life: storedTerm},
	{name: "distmutex:1:holder\x00{parked}\x00", life: storedTerm,
		value: `744cb9a9fb3d5583744ea3ece9b4d819d90bdee2 4000000000000000 {"host":"web1","pid":7,"label":"report"}`},

	{name: "revoked", value: "\x00revoked\x004000000000000000", life: storedTerm},
	{name: "distmutex:1:token\x00{revoked}\x00", value: "4000000000000000", life: counterLife},
	{name: "distmutex:1:dead\x00{revoked}\x00", value: "\x00unawaited\x00ann", score: "END_MS", life: storedTerm},

	{name: "distmutex:1:token\x00{free}\x00", value: "4000000000000000", life: counterLife},
}

// Each record of tenures has the server's own tenure, and then that of a former primary.
const (
	// tenures has the format of commit 945bb77c.
	tenures = "REPL_ID/0 NOW_MS\na44e655a1aee6da9df2ebe87545f757c4aa78693/0 0\n"

	// countedTenures has the format of commit 5e062bbe.
	countedTenures = "REPL_ID/0/elections 0\nREPL_ID/0 NOW_MS\n" +
		"a44e655a1aee6da9df2ebe87545f757c4aa78693/0/elections 1\na44e655a1aee6da9df2ebe87545f757c4aa78693/0 0\n"
)

// These records of the guard have version 2, the format of commit a34526d2.
const (
	recordKey = "distmutex:1:tenures\x00{0}2:record"
	ledgerKey = "distmutex:1:tenures\x00{0}2:ledger"

	// settledRecord is of a server whose last loss was long ago.
	settledRecord = "RUN_ID REPL_ID 2TV746IE3WEXDLGLPC2SQUHFJE 1700000000000000 1700000000000000 600000 " +
		"primary=1700000000000000 replicas=1 lost=1700000000000000 lostTTL=600000 cause=2"

	// pausedRecord is of a server that has just restarted.
	pausedRecord = "RUN_ID REPL_ID 2TV746IE3WEXDLGLPC2SQUHFJE NOW_US NOW_US 600000 primary=NOW_US lost=NOW_US lostTTL=600000 cause=1"

	// cutOffRecord is of a primary that was elected once, and whose replicas have fallen silent.
	cutOffRecord = "RUN_ID REPL_ID 2TV746IE3WEXDLGLPC2SQUHFJE 0 0 600000 elections=1 cutoff=2"
)

// redisLedger has the format of commit a34526d2. The server has evicted the lock "evicted".
var redisLedger = []redisKey{
	{name: recordKey, value: "RUN_ID REPL_ID 2TV746IE3WEXDLGLPC2SQUHFJE 0 0 600000 ledger=1 evicted=1"},
	{name: ledgerKey, value: "\x002TV746IE3WEXDLGLPC2SQUHFJE", score: "inf"},
	{name: ledgerKey, value: "evicted", score: "END_MS"},
}

func put(t *testing.T, s *redistest.Server, keys ...redisKey) {
	t.Helper()
	ctx, c := t.Context(), s.Look()
	info, err := c.InfoMap(ctx, "server", "replication").Result()
	must(t, err)
	now, err := c.Time(ctx).Result()
	must(t, err)
	fill := strings.NewReplacer("RUN_ID", info["Server"]["run_id"], "REPL_ID", info["Replication"]["master_replid"],
		"NOW_MS", fmt.Sprint(now.UnixMilli()), "NOW_US", fmt.Sprint(now.UnixMicro()), "END_MS", fmt.Sprint(now.Add(storedTerm).UnixMilli()))
	for _, k := range keys {
		if k.score == "" {
			must(t, c.Set(ctx, k.name, fill.Replace(k.value), 0).Err())
		} else {
			must(t, c.Do(ctx, "zadd", k.name, fill.Replace(k.score), fill.Replace(k.value)).Err())
		}
		if k.life > 0 {
			// Expire at a fixed time, since a counter has to outlive its lock by exactly a day.
			must(t, c.PExpireAt(ctx, k.name, now.Add(k.life)).Err())
		}
	}
}

func onRealServers(t *testing.T, test func(t *testing.T, f redistest.Flavour)) {
	t.Parallel()
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		redistest.NeedsReal(t, f)
		test(t, f)
	})
}

const longTimeouts = "?dial_timeout=1m&read_timeout=1m"

func openRedis(t *testing.T, o redis.Options, urls ...string) backend.Backend {
	t.Helper()
	o.MaxTTL = max(o.MaxTTL, ttl)
	o.Logger = slog.New(slog.DiscardHandler)
	o.Quorum = quorum.Options{NodeTimeout: redistest.Patience}
	b, err := redis.Open(t.Context(), &o, urls...)
	must(t, err)
	t.Cleanup(func() { b.Close(context.Background()) })
	return b
}

// awaitGrant checks that the server grants the key "free" after at most one quarantine, and that it
// never grants the key held meanwhile.
func awaitGrant(t *testing.T, b backend.Backend, held string) {
	t.Helper()
	const quarantine = ttl + 3*time.Second // MaxTTL, and a little more than 2 s
	for i, deadline := 0, time.Now().Add(redistest.Patience); ; i++ {
		owner := fmt.Sprint("attempt ", i)
		if _, err := b.Acquire(t.Context(), newLease(held, owner)); err == nil {
			t.Fatalf("%q has two holders", held)
		}
		got, err := b.Acquire(t.Context(), newLease("free", owner))
		if err == nil {
			if got.Token <= storedToken {
				t.Errorf("got the token %d, want one above %d", got.Token, storedToken)
			}
			must(t, b.Release(t.Context(), got))
			return
		}
		if !errors.Is(err, backend.ErrUnavailable) || backend.UnavailableFor(err) > quarantine || time.Now().After(deadline) {
			t.Fatalf("got %v, want a grant after at most %v", err, quarantine)
		}
		time.Sleep(100 * time.Millisecond)
	}
}

func TestRedisLocksOpen(t *testing.T) {
	onRealServers(t, func(t *testing.T, f redistest.Flavour) {
		s := redistest.Start(t, f, 1)[0]
		put(t, s, redisLocks...)
		b := openRedis(t, redis.Options{}, "redis://"+s.Addr+longTimeouts)
		awaitGrant(t, b, "held")

		if _, err := b.Acquire(t.Context(), newLease("free", "late")); err == nil {
			t.Error("an attempt was granted after its release")
		}
		for key, waiting := range map[string]int{"held": 0, "awaited": 1} {
			if seen := wantHeld(t, b, key); seen.Waiting != waiting {
				t.Errorf("Inspect of %q: got %+v, want %d waiters", key, seen, waiting)
			}
			wantOwnedBy(t, b, newLease(key, "ann"))
			wantFree(t, b, key) // bob's inbox has no subscriber, so he loses his place
		}

		tokens, err := redis.NewTokens(s.Client())
		must(t, err)
		if got, err := tokens.Next(t.Context(), "elsewhere", 0); got != storedToken+1 || err != nil {
			t.Errorf("Next: got %d and %v, want %d", got, err, storedToken+1)
		}
	})
}

func TestRedisQuorumOpensWithoutAQuarantine(t *testing.T) {
	onRealServers(t, func(t *testing.T, f redistest.Flavour) {
		var urls []string
		for _, s := range redistest.Start(t, f, 3) {
			put(t, s, redisQuorumNode...)
			urls = append(urls, "redis://"+s.Addr+longTimeouts)
		}
		b := openRedis(t, redis.Options{}, urls...)
		wantFree(t, b, "free")
		if seen := wantHeld(t, b, "held"); seen.Waiting != 1 {
			t.Errorf("Inspect: got %+v, want a waiter", seen)
		}
	})
}

func TestRedisReadersParksAndRevocationsOpen(t *testing.T) {
	onRealServers(t, func(t *testing.T, f redistest.Flavour) {
		s := redistest.Start(t, f, 1)[0]
		put(t, s, redisReaders...)
		b := openRedis(t, redis.Options{}, "redis://"+s.Addr+longTimeouts)
		awaitGrant(t, b, "read")

		for i, owner := range []string{"ann", "bob"} {
			if seen := wantHeld(t, b, "read"); seen.Readers != 2-i {
				t.Errorf("Inspect: got %+v, want %d readers", seen, 2-i)
			}
			reader := newLease("read", owner)
			reader.Reader, reader.Shared = true, true
			wantOwnedBy(t, b, reader)
		}
		wantFree(t, b, "read")

		by := backend.Holder{Host: "web1", PID: 7, Label: "report"}
		if seen := wantHeld(t, b, "parked"); !seen.Parked || seen.Holder == nil || *seen.Holder != by {
			t.Errorf("Inspect: got %+v by %+v, want a park by %+v", seen, seen.Holder, by)
		}
		if seen := wantHeld(t, b, "revoked"); !seen.Revoked {
			t.Errorf("Inspect: got %+v, want a revoked hold", seen)
		}
		if err := b.Renew(t.Context(), newLease("revoked", "ann")); !errors.Is(err, backend.ErrLost) {
			t.Errorf("Renew of a revoked hold: got %v, want ErrLost", err)
		}
	})
}

func TestRedisTenuresOpen(t *testing.T) {
	onRealServers(t, func(t *testing.T, f redistest.Flavour) {
		check := func(t *testing.T, s *redistest.Server, url string, records ...redisKey) {
			put(t, s, append(records, redisLocks...)...)
			b := openRedis(t, redis.Options{Quarantine: true}, url+longTimeouts)
			awaitGrant(t, b, "held")
			wantHeld(t, b, "held")
			wantOwnedBy(t, b, newLease("held", "ann"))
		}
		for name, record := range map[string]string{"without elections": tenures, "with elections": countedTenures} {
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				s := redistest.Start(t, f, 1)[0]
				check(t, s, "redis://"+s.Addr, redisKey{name: "distmutex:1:tenures\x00", value: record})
			})
		}
		t.Run("by shard", func(t *testing.T) {
			t.Parallel()
			c := redistest.StartCluster(t, f, 1, 0) // the one shard has every slot, and so that of 0
			check(t, c.Masters[0], c.URL(),
				redisKey{name: "distmutex:1:tenures\x00", value: countedTenures},
				redisKey{name: "distmutex:1:tenures\x00{0}", value: countedTenures})
		})
	})
}

func TestRedisGuardsRecordOpens(t *testing.T) {
	onRealServers(t, func(t *testing.T, f redistest.Flavour) {
		open := func(t *testing.T, s *redistest.Server, o redis.Options, keys ...redisKey) backend.Backend {
			put(t, s, slices.Concat(keys, redisLocks)...)
			return openRedis(t, o, "redis://"+s.Addr+longTimeouts)
		}
		t.Run("settled", func(t *testing.T) {
			// With Quarantine, a server whose record was not understood would grant nothing.
			b := open(t, redistest.Start(t, f, 1)[0], redis.Options{Quarantine: true}, redisKey{name: recordKey, value: settledRecord})
			wantFree(t, b, "free")
			wantHeld(t, b, "held")
		})
		t.Run("paused", func(t *testing.T) {
			// A client pauses for no longer than its own MaxTTL, or 30 s.
			b := open(t, redistest.Start(t, f, 1)[0], redis.Options{MaxTTL: storedTerm}, redisKey{name: recordKey, value: pausedRecord})
			_, err := b.Acquire(t.Context(), newLease("free", "next"))
			if backend.UnavailableFor(err) < storedTerm/2 || !strings.Contains(err.Error(), "has restarted") {
				t.Errorf("got %v, want a pause of about %v after a restart", err, storedTerm)
			}
			wantOwnedBy(t, b, newLease("held", "ann"))
		})
		t.Run("cut off", func(t *testing.T) {
			s := redistest.Start(t, f, 1)[0]
			must(t, s.Look().Do(t.Context(), "replicaof", "no", "one").Err())
			b := open(t, s, redis.Options{}, redisKey{name: recordKey, value: cutOffRecord})
			if _, err := b.Acquire(t.Context(), newLease("free", "next")); err == nil || !strings.Contains(err.Error(), "are silent") {
				t.Errorf("got %v, want an error about silent replicas", err)
			}
		})
		t.Run("with a ledger", func(t *testing.T) {
			b := open(t, redistest.Start(t, f, 1)[0], redis.Options{}, redisLedger...)
			if _, err := b.Acquire(t.Context(), newLease("evicted", "next")); !errors.Is(err, backend.ErrHeld) {
				t.Errorf("Acquire of an evicted lock: got %v, want ErrHeld", err)
			}
			wantFree(t, b, "free")
		})
	})
}
