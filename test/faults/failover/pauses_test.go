package failover_test

// These tests check that the default guard pauses locks no longer than it has to.

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/redistest"
	"github.com/distmutex/distmutex/mutex"
)

const defaultTerms = "?max_retries=3"

// backendOn returns a backend on a client of the program.
func backendOn(t *testing.T, c goredis.UniversalClient, o redis.Options) *redis.Backend {
	t.Helper()
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	b, err := redis.New(c, &o)
	must(t, err)
	t.Cleanup(func() { _ = errors.Join(b.Close(context.Background()), c.Close()) })
	return b
}

// tryAtOnce makes one attempt, which does not wait for holders to report.
func tryAtOnce(t *testing.T, b *redis.Backend, key string) error {
	_, err := b.Acquire(withShortDeadline{t.Context()}, newLease(b, key))
	return err
}

func TestLongLeaseOfAnotherClientDoesNotLengthenAPause(t *testing.T) {
	onServers(t, func(t *testing.T, f redistest.Flavour) {
		s := redistest.StartNew(t, f, redistest.Durable()...) // its record has a TTL of an hour
		s.Restart()
		err := tryAcquire(t, mustOpen(t, urlOf(s)+defaultTerms), "k")
		if wantQuarantine(t, "Acquire", err); backend.UnavailableFor(err) > 31*time.Second {
			t.Errorf("got %v, want a pause of 30 s at most", err)
		}
	})
}

// blockers returns for how many owners a key is blocked for most of ten minutes.
func blockers(t *testing.T, s *redistest.Server, key string) int {
	ids, isBlocked := strings.CutPrefix(s.Look().Get(t.Context(), key).Val(), "\x00lost\x00")
	if !isBlocked || s.Look().PTTL(t.Context(), key).Val() < 8*time.Minute {
		return 0
	}
	return len(ids) / 40
}

func mustRead(t *testing.T, b *redis.Backend, key string) backend.Lease {
	want := newLease(b, key)
	want.Reader = true
	return mustAcquire(t, b, want)
}

func TestHolderOfALongLeaseBlocksItsKeyWhileItNeedsIt(t *testing.T) {
	onServers(t, func(t *testing.T, f redistest.Flavour) {
		s, ctx := redistest.StartNew(t, f), t.Context()
		b := mustOpen(t, urlOf(s)+longTerms+"&max_retries=3")
		survivor := mustBeGranted(t, b, "survivor")
		mustDo(t, s, "save")
		writer, told, parked := mustBeGranted(t, b, "written"), mustBeGranted(t, b, "told"), mustBeGranted(t, b, "parked")
		firstReader, secondReader := mustRead(t, b, "read"), mustRead(t, b, "read")
		toldReader, lastReader := mustRead(t, b, "shared"), mustRead(t, b, "shared")
		must(t, b.Park(ctx, parked, time.Minute, backend.Holder{}))
		s.Restart()
		eventually(t, "the lost keys are blocked", func() bool {
			return blockers(t, s, "written") == 1 && blockers(t, s, "told") == 1 && blockers(t, s, "read") == 2 && blockers(t, s, "shared") == 2
		})
		must(t, b.Renew(ctx, survivor))
		if err := b.Renew(ctx, told); !errors.Is(err, backend.ErrLost) || s.Look().PTTL(ctx, "told").Val() > 10*time.Second {
			t.Errorf("Renew: got %v, want ErrLost, and a block that ends within ten seconds", err)
		}
		_, _ = b.Renew(ctx, toldReader), b.Release(ctx, lastReader) // they report the loss
		if left := s.Look().PTTL(ctx, "shared").Val(); left <= 0 || left > 10*time.Second {
			t.Errorf("the reader that was told has %v to stop, want up to ten seconds", left)
		}
		_, _ = b.Release(ctx, writer), b.Release(ctx, firstReader) // they report the loss
		if blockers(t, s, "read") != 1 {
			t.Error("the second reader's block has ended with the first reader's")
		}
		_ = b.Release(ctx, secondReader)
		if n := s.Look().Exists(ctx, "written", "read", "parked").Val(); n != 0 {
			t.Errorf("%d keys are blocked although nobody relies on them", n)
		}
	})
}

func TestLongLeaseIsProtectedFromTheHoldersOfASnapshot(t *testing.T) {
	onServers(t, func(t *testing.T, f redistest.Flavour) {
		s, ctx := redistest.StartNew(t, f), t.Context()
		b := mustOpen(t, urlOf(s)+longTerms+"&max_retries=3")
		mustRead(t, b, "read")
		must(t, b.Release(ctx, mustBeGranted(t, b, "written"))) // leaves a counter, which other libraries don't raise
		mustDo(t, s, "set", "written", "an earlier holder", "PX", 300_000)
		earlier := mustBeGranted(t, b, "passed on")
		mustDo(t, s, "save")
		must(t, b.Release(ctx, earlier))
		mustBeGranted(t, b, "passed on")
		mustDo(t, s, "del", "written")
		mustBeGranted(t, b, "written")
		laterReader := mustRead(t, b, "read")
		s.Restart()
		eventually(t, "the keys are protected", func() bool {
			return blockers(t, s, "read") > 0 && blockers(t, s, "passed on") == 1 && s.Look().PTTL(ctx, "written").Val() > 8*time.Minute
		})
		_ = b.Release(ctx, laterReader) // reports the loss
		if s.Look().PTTL(ctx, "read").Val() < 8*time.Minute {
			t.Error("the key is free under the reader that the snapshot has")
		}
		if blockers(t, s, "written") != 0 {
			t.Error("a block has replaced the lock of another library")
		}
		mustDo(t, s, "del", "written") // the earlier holder has repeated its release
		eventually(t, "the key is blocked", func() bool { return blockers(t, s, "written") == 1 })
	})
}

func TestLongLeaseFromAReplacedShardIsBlockedOnItsSuccessor(t *testing.T) {
	onServers(t, func(t *testing.T, f redistest.Flavour) {
		c := redistest.StartCluster(t, f, 3, 1, "--repl-diskless-sync-delay", "0").DeclareNew()
		key, former, replica := keyOn(c, 0), c.Masters[0], c.Replicas[0]
		eventually(t, "the replica has the record", func() bool { return len(replica.Look().Keys(t.Context(), "*2:record").Val()) > 0 })
		mustDo(t, former, "acl", "setuser", "default", "-psync", "-sync")
		mustDo(t, former, "client", "kill", "type", "replica")
		b := mustOpen(t, c.URL()+longTerms)
		want := newLease(b, key)
		_, err := b.Acquire(t.Context(), want)
		must(t, err)
		mustDo(t, replica, "cluster", "failover", "takeover")
		eventually(t, "the key is blocked", func() bool { return blockers(t, replica, key) == 1 })
	})
}

// scriptHook calls before for each script that a client is about to send as text.
type scriptHook struct {
	before func(cmd goredis.Cmder, text string)
}

func (h scriptHook) DialHook(next goredis.DialHook) goredis.DialHook { return next }

func (h scriptHook) ProcessHook(next goredis.ProcessHook) goredis.ProcessHook {
	return func(ctx context.Context, cmd goredis.Cmder) error {
		h.look(cmd)
		return next(ctx, cmd)
	}
}

func (h scriptHook) ProcessPipelineHook(next goredis.ProcessPipelineHook) goredis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []goredis.Cmder) error {
		for _, cmd := range cmds {
			h.look(cmd)
		}
		return next(ctx, cmds)
	}
}

func (h scriptHook) look(cmd goredis.Cmder) {
	if cmd.Name() == "eval" {
		h.before(cmd, cmd.Args()[1].(string))
	}
}

func TestBlockThatArrivesAfterItsReleaseIsRefused(t *testing.T) {
	onServers(t, func(t *testing.T, f redistest.Flavour) {
		s, ctx := redistest.StartNew(t, f), t.Context()
		client, blocks := s.Client(), make(chan []any, 1)
		client.AddHook(scriptHook{func(cmd goredis.Cmder, text string) {
			if strings.Contains(text, `'\0lost\0'`) && len(blocks) == 0 {
				blocks <- append([]any(nil), cmd.Args()...)
			}
		}})
		b := backendOn(t, client, redis.Options{MaxTTL: 10 * time.Minute})
		held := mustBeGranted(t, b, "k")
		s.Wipe()
		eventually(t, "the key is blocked", func() bool { return s.Look().Exists(ctx, "k").Val() == 1 })
		_ = b.Release(ctx, held) // reports the loss
		mustDo(t, s, <-blocks...)
		if s.Look().Exists(ctx, "k").Val() != 0 {
			t.Error("a late copy of the request has blocked the key again")
		}
	})
}

func TestBlockThatArrivesAfterAKnownLossIsShortened(t *testing.T) {
	onServers(t, func(t *testing.T, f redistest.Flavour) {
		s, ctx := redistest.StartNew(t, f), t.Context()
		client, blocking, told := s.Client(), make(chan struct{}, 1), make(chan struct{})
		client.AddHook(scriptHook{func(cmd goredis.Cmder, _ string) {
			if slices.Contains(cmd.Args(), any("block")) && len(blocking) == 0 {
				blocking <- struct{}{}
				<-told
			}
		}})
		b := backendOn(t, client, redis.Options{MaxTTL: 10 * time.Minute})
		held := mustBeGranted(t, b, "k")
		s.Wipe()
		eventually(t, "the block is on its way", func() bool { return len(blocking) == 1 })
		err := b.Renew(ctx, held)
		close(told)
		if !errors.Is(err, backend.ErrLost) {
			t.Fatalf("Renew: got %v, want ErrLost", err)
		}
		eventually(t, "the block ends within ten seconds", func() bool {
			left := s.Look().PTTL(ctx, "k").Val()
			return left > 0 && left <= 10*time.Second
		})
	})
}

// keyOn returns a key of the given shard.
func keyOn(c *redistest.Cluster, shard int) (key string) {
	for key = "k"; c.Owner(key) != c.Masters[shard]; {
		key += "x"
	}
	return key
}

func TestPlannedFailoverOfAShardKeepsItsGeneration(t *testing.T) {
	onServers(t, func(t *testing.T, f redistest.Flavour) {
		c := redistest.StartCluster(t, f, 3, 1).DeclareNew()
		key, url := keyOn(c, 0), c.URL()+longTerms
		running := mustOpen(t, url)
		held := mustAcquire(t, running, newLease(running, key))
		generation := func() string {
			s := c.Owner(key).Look()
			return strings.Fields(s.Get(t.Context(), s.Keys(t.Context(), "*2:record").Val()[0]).Val())[2]
		}
		before, former := generation(), c.Masters[0]
		c.FailOver(0)
		eventually(t, "the former primary follows", func() bool { return infoField(t, former, "Replication", "master_link_status") == "up" })
		for _, b := range []*redis.Backend{running, mustOpen(t, url)} {
			if err := tryAtOnce(t, b, key); !errors.Is(err, backend.ErrHeld) {
				t.Errorf("got %v, want ErrHeld", err)
			}
		}
		must(t, running.Renew(t.Context(), held))
		if after := generation(); after != before {
			t.Errorf("the generation %s has become %s", before, after)
		}
	})
}

func TestFailoverThatLosesAWritePausesTheShard(t *testing.T) {
	onServers(t, func(t *testing.T, f redistest.Flavour) {
		c := redistest.StartCluster(t, f, 3, 1, "--repl-diskless-sync-delay", "0").DeclareNew()
		key, former, replica := keyOn(c, 0), c.Masters[0], c.Replicas[0]
		eventually(t, "the replica has the record", func() bool { return len(replica.Look().Keys(t.Context(), "*2:record").Val()) > 0 })
		mustDo(t, former, "acl", "setuser", "default", "-psync", "-sync")
		mustDo(t, former, "client", "kill", "type", "replica")
		mustDo(t, former, "set", key, "a holder", "PX", 600_000)
		mustDo(t, replica, "cluster", "failover", "takeover")
		eventually(t, "the former primary follows", func() bool { return infoField(t, former, "Replication", "master_link_status") == "up" })
		wantQuarantine(t, "Acquire", tryAcquire(t, mustOpen(t, "redis+cluster://"+replica.Addr+longTerms), key))
	})
}

// replicaAges makes the replicas in a reply to CLIENT LIST as old as it says.
type replicaAges struct {
	scriptHook
	seconds []int
}

func (h replicaAges) ProcessPipelineHook(next goredis.ProcessPipelineHook) goredis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []goredis.Cmder) error {
		err := next(ctx, cmds)
		if list, ok := cmds[0].(*goredis.StringCmd); ok && list.Name() == "client" {
			line, _, _ := strings.Cut(list.Val(), "\n")
			var lines string
			for _, age := range h.seconds {
				lines += regexp.MustCompile(` age=\d+`).ReplaceAllString(line, " age="+strconv.Itoa(age)) + "\n"
			}
			list.SetVal(lines)
		}
		return err
	}
}

func TestPauseBehindSentinelsCountsFromTheYoungestReplica(t *testing.T) {
	for name, c := range map[string]struct {
		ages   []int
		pauses bool
	}{
		"all replicas are old":         {ages: []int{3600, 3000}},
		"the former primary just came": {ages: []int{3600, 20}, pauses: true},
		"the server does not say":      {pauses: true},
	} {
		t.Run(name, func(t *testing.T) {
			onServers(t, func(t *testing.T, f redistest.Flavour) {
				s := redistest.StartSentinels(t, f, 1, 1).DeclareNew()
				primary, replica := s.Primary, s.Replicas[0]
				client := goredis.NewFailoverClient(&goredis.FailoverOptions{
					MasterName: redistest.Watched, SentinelAddrs: redistest.Addrs(s.Sentinels), ReadTimeout: redistest.Patience,
				})
				client.AddHook(replicaAges{scriptHook{func(goredis.Cmder, string) {}}, c.ages})
				b := backendOn(t, client, redis.Options{})
				eventually(t, "the replica has the record", func() bool { return replica.Look().Exists(t.Context(), recordKey).Val() == 1 })
				eventually(t, "the sentinel knows a replica to promote", func() bool {
					return s.Sentinels[0].Look().Do(t.Context(), "sentinel", "failover", redistest.Watched).Err() == nil
				})
				s.AwaitPromotion()
				attachReplicas(t, replica, primary)
				if err := tryAcquire(t, b, "k"); c.pauses {
					wantQuarantine(t, "Acquire", err)
				} else {
					must(t, err)
				}
			})
		})
	}
}

func TestPausedCallerDropsOnlyWaitersFromBeforeTheLoss(t *testing.T) {
	onServers(t, func(t *testing.T, f redistest.Flavour) {
		s, ctx := redistest.StartNew(t, f, redistest.Durable()...), t.Context()
		queues := []string{"distmutex:1:line\x00{k}\x00", "distmutex:1:waiters\x00{k}\x00"}
		for _, queue := range queues {
			mustDo(t, s, "zadd", queue, time.Now().UnixMicro(), "served", time.Now().Add(time.Hour).UnixMicro(), "later")
		}
		s.Restart()
		wantQuarantine(t, "Acquire", tryAcquire(t, mustOpen(t, urlOf(s)+longTerms), "k"))
		for _, queue := range queues {
			if got := fmt.Sprint(s.Look().ZRange(ctx, queue, 0, -1).Val()); got != "[later]" {
				t.Errorf("%q has the waiters %s, want only the later one", queue, got)
			}
		}
	})
}

// Nobody serves the cluster's other slots, so the server refuses nearly all names of the record.
func TestShardWithOneSlotIsGuardedAfterAShortSearch(t *testing.T) {
	onServers(t, func(t *testing.T, f redistest.Flavour) {
		_, bus, _ := strings.Cut(redistest.Unused(t), ":")
		s := redistest.Start(t, f, 1, "--cluster-enabled", "yes", "--cluster-port", bus, "--cluster-require-full-coverage", "no",
			"--cluster-announce-ip", "127.0.0.1")[0]
		mustDo(t, s, "cluster", "addslots", s.Look().ClusterKeySlot(t.Context(), "60000").Val())
		eventually(t, "the slot is served", func() bool { return s.Look().Del(t.Context(), "{60000}k").Err() == nil })
		url := "redis+cluster://" + s.Addr + longTerms
		b := mustOpen(t, url)
		mustAcquire(t, b, newLease(b, "{60000}k"))
		var refused int
		_, count, _ := strings.Cut(infoField(t, s, "Commandstats", "cmdstat_get"), "rejected_calls=")
		if _, err := fmt.Sscanf(count, "%d", &refused); err != nil || refused > 5000 {
			t.Errorf("the server has refused %d reads (%v), want a few for each of 256 names", refused, err)
		}
		s.Wipe()
		awaitReport(t, s)
		wantQuarantine(t, "Acquire", tryAcquire(t, mustOpen(t, url), "{60000}other"))
	})
}

func TestClientThatKnowsTheServerWaitsBrieflyForAnEvictedRecord(t *testing.T) {
	onServers(t, func(t *testing.T, f redistest.Flavour) {
		s := redistest.StartNew(t, f, "--maxmemory", "8mb", "--maxmemory-policy", "allkeys-lru")
		b := mustOpen(t, urlOf(s)+defaultTerms)
		mustDo(t, s, "config", "set", "maxmemory", "1")
		eventually(t, "the record is evicted", func() bool { return s.Look().Exists(t.Context(), recordKey).Val() == 0 })
		mustDo(t, s, "config", "set", "maxmemory", "8mb")
		err := tryAtOnce(t, b, "k")
		if wantError(t, err, "evicts keys"); backend.UnavailableFor(err) > 900*time.Millisecond {
			t.Errorf("got %v, want the wait after a flush", err)
		}
	})
}

func TestSlowSecondSurveyDoesNotFailTheWaitForHolders(t *testing.T) {
	onServers(t, func(t *testing.T, f redistest.Flavour) {
		s := redistest.Start(t, f, 1)[0]
		p := redistest.NewProxy(t, s.Addr)
		b := mustOpen(t, "redis://"+p.Addr+defaultTerms)
		acquired := make(chan error, 1)
		go func() { _, err := b.Acquire(t.Context(), newLease(b, "first")); acquired <- err }()
		eventually(t, "the server has a record", func() bool { return s.Look().Exists(t.Context(), recordKey).Val() == 1 })
		_ = tryAtOnce(t, mustOpen(t, urlOf(s)+longTerms), "second") // its longer TTL changes the record
		p.Delay(0, 200*time.Millisecond)
		unheld := newLease(b, "third")
		unheld.Token = 1
		_ = b.Renew(t.Context(), unheld) // finds the change, and surveys again
		p.Delay(0, 0)
		must(t, <-acquired)
	})
}

func TestKeyOutsideTheUsersPatternsFailsAtOnce(t *testing.T) {
	for _, patterns := range [][]any{{"~app:*", "~distmutex:1:*"}, {"~k", "~distmutex:1:tenures*", "~distmutex:1:node*", "~distmutex:1:lists*"}} {
		for _, servers := range []int{1, 3} {
			t.Run(fmt.Sprint(patterns[0], servers), func(t *testing.T) {
				onServers(t, func(t *testing.T, f redistest.Flavour) {
					var urls []string
					for _, s := range startServers(t, f, servers) {
						mustDo(t, s, append([]any{"acl", "setuser", "app", "on", ">pw", "+@all"}, patterns...)...)
						must(t, redis.DeclareDisposable(t.Context(), s.Client()))
						urls = append(urls, "redis://app:pw@"+s.Addr+"?read_timeout=30s")
					}
					b, err := redis.Open(t.Context(), patientOptions(), urls...)
					must(t, err)
					defer b.Close(t.Context())
					_, err = b.Acquire(t.Context(), backend.Lease{Key: "k", Owner: "o", TTL: 30 * time.Second})
					if wantError(t, err, "the user may not use the lock's key"); errors.Is(err, backend.ErrUnavailable) {
						t.Errorf("got the outage %v", err)
					}
				})
			})
		}
	}
}

// patientOptions let a quorum wait for nodes that are short of processor time.
func patientOptions() *redis.Options {
	o := &redis.Options{Logger: slog.New(slog.DiscardHandler)}
	o.Quorum.NodeTimeout = 10 * time.Second
	return o
}

// The call has spent nearly all its time on the wait for holders, so it does not blame the server.
func TestCallThatEndsJustAfterTheWaitForHoldersNamesTheQuarantine(t *testing.T) {
	onServers(t, func(t *testing.T, f redistest.Flavour) {
		p := redistest.NewProxy(t, startServers(t, f, 1)[0].Addr)
		b := mustOpen(t, "redis://"+p.Addr+defaultTerms)
		left := backend.UnavailableFor(tryAtOnce(t, b, "other"))
		want := newLease(b, "k")
		sent := p.KeepReply(1, want.Owner)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		go func() {
			select {
			case <-sent:
				cancel()
			case <-ctx.Done():
			}
		}()
		began := time.Now()
		_, err := b.Acquire(ctx, want)
		if took := time.Since(began); took < time.Second || took > left+time.Second/2 {
			t.Skip("not checked: the machine has stalled")
		}
		if wantError(t, err, "quarantined"); !errors.Is(err, context.Canceled) || backend.Unsent(err) {
			t.Errorf("got %v, want a cancelled call that may have taken the lock", err)
		}
	})
}

func TestShortPatienceDoesNotCallANewServerSilent(t *testing.T) {
	onServers(t, func(t *testing.T, f redistest.Flavour) {
		b := mustOpen(t, urlOf(startServers(t, f, 1)[0])+defaultTerms)
		_ = tryAtOnce(t, b, "k") // the server has the scripts now
		s, err := mutex.NewSession(b, &mutex.Options{Patience: time.Second})
		must(t, err)
		defer s.Close(t.Context())
		var ran atomic.Bool
		err = s.Mutex("k").TryDo(t.Context(), func(context.Context) error { ran.Store(true); return nil })
		if ran.Load() {
			t.Skip("the machine is so slow that the short wait has ended within the Patience")
		}
		if wantError(t, err, "quarantined"); strings.Contains(err.Error(), "no answer") || errors.Is(err, context.Canceled) {
			t.Errorf("got %v, want an error that blames neither the server nor the caller", err)
		}
	})
}
