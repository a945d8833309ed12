package redis_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/internal/testing/redistest"
	"github.com/distmutex/distmutex/mutex"
)

// readerScenarios test the behaviour of readers that is specific to Redis. The conformance suite
// tests what all backends have in common.
var readerScenarios = map[string]struct {
	run   func(*readerRig)
	kinds []string
}{
	"share":       {readersShare, waitingKinds},
	"terms":       {readersHaveOwnTerms, []string{"handoff"}},
	"late":        {lateReaderIsRefused, []string{"handoff"}},
	"twins":       {readerHasOneVote, []string{"handoff"}},
	"deleted":     {readersHandleDeletedKeys, []string{"handoff"}},
	"operator":    {operatorSeesReaders, []string{"handoff"}},
	"full":        {readersOnAFullServer, []string{"handoff"}},
	"thousand":    {thousandReaders, []string{"handoff"}},
	"writer":      {writerStopsReaders, waitingKinds},
	"gave-up":     {writerGivesUp, waitingKinds},
	"silent":      {writerFallsSilent, waitingKinds},
	"between":     {readerBehindADeadWriter, []string{"handoff", "tickets"}},
	"set-back":    {clockIsSetBack, []string{"unordered"}},
	"together":    {readersEnterTogether, waitingKinds},
	"order":       {readersKeepTheOrder, []string{"handoff", "tickets"}},
	"reader-left": {waitingReaderLeaves, []string{"handoff", "tickets"}},
	"expired":     {writerIsNextAfterLockExpires, []string{"handoff", "tickets"}},
	"outsider":    {readersYieldToUnqueuedWriter, []string{"handoff", "tickets"}},
	"older":       {olderReaderComesLate, []string{"handoff", "tickets"}},
	"elsewhere":   {writerWinsOnOtherNodes, []string{"tickets"}},
	"crossing":    {writerLeavesWithTheLastReader, []string{"handoff", "tickets"}},
	"alone":       {readersAloneAreNeverRefused, waitingKinds},
	"gap":         {readersLeaveAGap, []string{"unordered", "handoff"}},
	"subscriber":  {readersLeaveAGapToASubscriber, []string{"unordered"}},
	"plain":       {plainWriterStopsReaders, []string{"unordered"}},
}

func TestReadersPassEachScenario(t *testing.T) {
	t.Parallel()
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		redistest.NeedsControl(t, f)
		s := redistest.StartClocked(t, f, 1)[0]
		for name := range readerScenarios {
			t.Run(name, func(t *testing.T) { runReaderScenario(t, s, name, s.Client) })
		}
	})
}

func runReaderScenario(t *testing.T, s *redistest.Server, name string, connect func() *goredis.Client) {
	for _, kind := range readerScenarios[name].kinds {
		t.Run(kind, func(t *testing.T) { readerScenarios[name].run(newReaderRig(t, s, kind, connect)) })
	}
}

func readersShare(l *readerRig) {
	ahead := l.writer()
	// Raise the token far above the clock, so that only the counter keeps later tokens in order.
	ahead.Token = backend.MaxToken / 2
	before := l.acquire(ahead)
	l.check(!l.wantRefused("a reader beside a writer", l.reader(readerTestTTL)).Shared, "a writer's lock is called shared")
	l.release(before)
	a, b := l.mustRead(), l.mustRead()
	l.check(a.Token > before.Token && b.Token == a.Token, "readers have tokens %d and %d after %d", a.Token, b.Token, before.Token)
	l.check(l.wantRefused("a writer beside readers", l.writer()).Shared, "the refusal does not say that readers hold the key")
	l.release(a, a)
	l.wantErr("renewal after the release", l.renew(a), backend.ErrLost)
	l.wantRefused("a writer beside the last reader", l.writer())

	l.admin.Del(l.t.Context(), redis.CounterKey(l.key))
	b.Token += 1000 // another node of a quorum may have granted a larger token
	l.wantErr("renewal", l.renew(b), nil)
	l.release(b)
	after := l.acquire(l.writer())
	l.check(after.Token > b.Token, "a writer has token %d after a reader's %d", after.Token, b.Token)
	l.wantErr("release of a reader while a writer holds", l.b.Release(l.t.Context(), b), backend.ErrLost)
	l.wantErr("the writer's renewal", l.renew(after), nil)
}

func readersHaveOwnTerms(l *readerRig) {
	l.needsClock()
	long, dead, live := l.mustRead(), l.acquire(l.reader(time.Minute)), l.acquire(l.reader(5*time.Minute))
	brief := long
	brief.TTL = time.Second
	l.acquire(brief)
	l.wantErr("renewal", l.renew(brief), nil)
	l.check(l.lockTTL() > 50*time.Minute, "a shorter term has cut the lock to %v", l.lockTTL())
	l.release(long)
	l.check(l.lockTTL() > 4*time.Minute && l.lockTTL() <= 5*time.Minute, "the lock lasts %v after the longest reader has left, want 5m", l.lockTTL())

	l.server.MoveClock(2 * time.Minute)
	l.check(l.inspect().Readers == 1, "%d readers are counted, want the one that is alive", l.inspect().Readers)
	l.wantErr("renewal after the term, while another reads", l.renew(dead), backend.ErrLost)
	l.wantErr("renewal", l.renew(live), nil)
	l.check(l.lockTTL() > 4*time.Minute, "the lock lasts %v after a renewal for 5m", l.lockTTL())
	l.release(live)
	l.release(l.acquire(l.writer()))

	l.acquire(l.reader(time.Minute))
	l.server.MoveClock(2 * time.Minute)
	l.check(l.admin.Exists(l.t.Context(), l.key, redis.ReadersKey(l.key)).Val() == 0, "keys stay after the last term")
}

func lateReaderIsRefused(l *readerRig) {
	late := l.reader(readerTestTTL)
	l.release(late)
	_, err := l.client().Acquire(l.t.Context(), late)
	l.wantErr("an Acquire that arrives after its Release", err, backend.ErrHeld)
	l.check(!l.inspect().Held, "it has left a lock")
}

// readersHandleDeletedKeys deletes the lock's key, and later the set of readers, as an operator or
// an eviction might. The affected readers must get ErrLost, and must not disturb later holders.
func readersHandleDeletedKeys(l *readerRig) {
	ctx, old := l.t.Context(), l.mustRead()
	l.admin.Del(ctx, l.key)
	l.wantErr("renewal without the placeholder", l.renew(old), backend.ErrLost)
	writer := l.acquire(l.writer())
	l.wantErr("renewal beside a writer", l.renew(old), backend.ErrLost)
	l.wantErr("release beside a writer", l.b.Release(ctx, old), backend.ErrLost)
	l.release(writer)
	next := l.mustRead()
	l.wantErr("renewal among later readers", l.renew(old), backend.ErrLost)
	l.release(next)
	l.check(!l.inspect().Held, "a reader of the deleted lock keeps the next one")

	old = l.mustRead()
	l.admin.Del(ctx, redis.ReadersKey(l.key))
	l.wantRefused("a reader, whose release would free the lock under the forgotten one", l.reader(readerTestTTL))
	l.wantErr("renewal without the set", l.renew(old), backend.ErrLost)
	_ = l.b.Release(ctx, old)
	l.wantRefused("a writer, while forgotten readers may rely on the lock", l.writer())
}

func operatorSeesReaders(l *readerRig) {
	ctx := l.t.Context()
	stamp := func() backend.Stamp {
		stamps, err := l.b.Probe(ctx, []string{l.key})
		l.wantErr("probe", err, nil)
		return stamps[0]
	}
	a := l.mustRead()
	first := stamp()
	b, c := l.acquire(l.reader(time.Minute)), l.mustRead()
	l.startWaiter(l.writer())
	l.wantErr("renewal", l.renew(a), nil)
	l.check(first != 0 && stamp() == first, "the stamp is %d, and was %d for the same readers", stamp(), first)
	all, err := l.b.List(ctx, l.key)
	l.check(err == nil && len(all) == 1 && all[0].Readers == 3 && all[0].Token == a.Token && all[0].Waiting == 1, "List: %+v, %v", all, err)

	l.wantErr("describe", l.b.Describe(ctx, c, backend.Holder{Label: "c"}), nil)
	l.check(l.inspect().Holder != nil && l.inspect().Holder.Label == "c", "the holder is %+v, want c", l.inspect().Holder)
	l.release(c)
	l.check(l.inspect().Holder == nil, "a reader that has left is shown")
	l.wantErr("describe after the release", l.b.Describe(ctx, c, backend.Holder{}), backend.ErrLost)

	_, err = l.b.Revoke(ctx, l.key, a.Token+1)
	l.wantErr("revoke with another token", err, backend.ErrLost)
	for range 2 {
		left, err := l.b.Revoke(ctx, l.key, a.Token)
		l.check(err == nil && left > 50*time.Minute, "revoke: %v, %v; want the longest term", left, err)
	}
	seen := l.inspect()
	l.check(seen.Revoked && seen.Readers == 2 && seen.Token == a.Token, "after Revoke: %+v", seen)
	l.wantErr("renewal after Revoke", l.renew(b), backend.ErrLost)
	l.wantErr("release after Revoke", l.b.Release(ctx, a), backend.ErrLost)
	l.wantRefused("a reader during the revoked term", l.reader(readerTestTTL))
	l.admin.Del(ctx, l.key, redis.HandoffKey(l.key))
	l.wantRefused("a revoked reader", b)
}

func readersOnAFullServer(l *readerRig) {
	ctx, a, b := l.t.Context(), l.mustRead(), l.mustRead()
	l.admin.ConfigSet(ctx, "maxmemory", "1")
	defer l.admin.ConfigSet(ctx, "maxmemory", "0")
	_, err := l.b.Acquire(ctx, l.reader(readerTestTTL))
	l.wantErr("a further reader", err, backend.ErrFull)
	l.wantErr("renewal", l.renew(a), nil)
	l.release(a, b)
	_, err = l.b.Acquire(ctx, l.reader(readerTestTTL))
	l.wantErr("the first reader", err, backend.ErrFull)
	l.check(!l.inspect().Held, "the lock is held after all have left")
}

// thousandReaders checks that a reader's lock cycle takes the same number of commands whether one
// or a thousand other readers hold the lock.
func thousandReaders(l *readerRig) {
	l.b = newQuietBackend(l.t, l.connect(), redis.Options{MaxTTL: readerTestTTL, Unguarded: true}) // the guard's commands depend on its cache
	cost := func() (commands int) {
		before := commandCounts(l.t, l.admin)
		held := l.mustRead()
		l.wantErr("renewal", l.renew(held), nil)
		l.inspect()
		l.release(held)
		for name, n := range commandCounts(l.t, l.admin) {
			if slices.Contains([]string{"get", "set", "del", "pttl", "pexpire", "time", "publish"}, name) || name[0] == 'z' {
				commands += n - before[name]
			}
		}
		return commands
	}
	l.mustRead()
	few := cost()
	var all sync.WaitGroup
	for range 1000 {
		all.Go(func() { _, _ = l.b.Acquire(l.t.Context(), l.reader(readerTestTTL)) })
	}
	all.Wait()
	l.check(l.inspect().Readers == 1001, "%d readers, want 1001", l.inspect().Readers)
	many := cost()
	l.check(few > 0 && many == few, "%d commands beside 1,001 readers, and %d beside one", many, few)
}

func writerStopsReaders(l *readerRig) {
	a, b := l.mustRead(), l.mustRead()
	w := l.startWaiter(l.writer())
	l.wantRefused("a new reader while a writer waits", l.reader(readerTestTTL))
	floored := l.reader(readerTestTTL)
	floored.Token = 1
	l.wantRefused("a new reader with a floor", floored)
	// A reader that already holds the lock can still repeat its Acquire.
	l.acquire(a)
	l.wantErr("renewal while a writer waits", l.renew(b), nil)
	l.release(a)
	l.check(!w.done(), "the writer has entered beside a reader")
	l.release(b)
	l.check(w.wantGrant("the writer").Token > a.Token, "the writer's token is not above the readers'")
}

func writerGivesUp(l *readerRig) {
	l.mustRead()
	w := l.startWaiter(l.writer())
	r := l.startWaiter(l.reader(readerTestTTL))
	w.giveUp()
	r.wantGrant("the reader behind a writer that has given up")
	l.check(trueWithin(wakeUpLimit, l.admitsReader, l.admin), "new readers are refused after the writer has given up")
}

func writerFallsSilent(l *readerRig) {
	l.needsClock()
	l.mustRead()
	w := l.startWaiter(l.writer())
	for range 2 { // the writer stops readers for as long as it polls
		l.wantRefused("a new reader while a writer waits", l.reader(readerTestTTL))
		l.server.MoveClock(5 * writerPollTimeout)
		l.waitUntil("the writer polls", l.writerHasPolled)
	}
	w.hang()
	l.wantRefused("a new reader just after the writer's poll", l.reader(readerTestTTL))
	l.server.MoveClock(writerPollTimeout)
	l.check(l.admitsReader(), "a writer that has stopped polling keeps readers out")
	l.check(l.inspect().Waiting <= 0, "its entry stays")
}

// readerBehindADeadWriter queues a reader between a dead writer and a live one, and checks that the
// reader gets the lock first. The dead writer's process has either exited, or is paused with its
// connections open.
func readerBehindADeadWriter(l *readerRig) {
	l.needsClock()
	for _, ended := range []bool{false, true} {
		l.key += "/next"
		held := l.mustRead()
		dead, r, live := l.startWaiter(l.writer()), l.startWaiter(l.reader(readerTestTTL)), l.startWaiter(l.writer())
		dead.hang()
		// Renew, so that the reader's script notices the dead writer's last poll.
		l.wantErr("renewal", l.renew(held), nil)
		for range 2 {
			l.makeLastWaiterPoll()
			if ended {
				mustClose(l.t, dead.b)
			} else {
				l.release(l.writer()) // act as a third writer that gives up
			}
			l.server.MoveClock(writerPollTimeout / 2)
		}
		l.wantRefused("a new reader while the second writer waits", l.reader(readerTestTTL))
		l.release(r.wantGrant("the reader between the writers"), held)
		l.release(live.wantGrant("the second writer"))
	}
}

// A reader is queued behind a writer that dies. Each node of the quorum must notice that
// independently, and admit the reader.
func TestReaderBehindADeadWriterInAQuorum(t *testing.T) {
	onThreeServers(t, func(t *testing.T, s []*redistest.Server) {
		p := newQuorumClient(t, longTermOptions, s...)
		mustDeclareNew(t, p.Quorum)
		held := mustAcquire(t, p, longReaderLease("k"))
		for _, x := range s {
			renewUntilServerHasKey(t, p, held, x)
		}
		var waiters sync.WaitGroup
		t.Cleanup(waiters.Wait)
		var entered int64
		enter := func(ctx context.Context, want backend.Lease) <-chan backend.Lease {
			own, granted := newQuorumClient(t, longTermOptions, s...), make(chan backend.Lease, 1)
			waiters.Go(func() {
				if got, err := waitAndAcquire(ctx, own, want); err == nil {
					granted <- got
				}
			})
			entered++
			eventually(t, "all nodes have the waiter", func() bool {
				return !slices.ContainsFunc(s, func(x *redistest.Server) bool { return x.Look().ZCard(ctx, redis.TicketQueueKey("k")).Val() < entered })
			})
			return granted
		}
		alive, die := context.WithCancel(t.Context())
		defer die()
		enter(alive, newLease("k", time.Minute))
		reader, writer := enter(t.Context(), longReaderLease("k")), enter(t.Context(), newLease("k", time.Minute))
		die()
		eventually(t, "the reader enters beside the first", func() bool { return len(reader) > 0 })
		if _, err := p.Acquire(t.Context(), longReaderLease("k")); !errors.Is(err, backend.ErrHeld) {
			t.Errorf("a new reader while the second writer waits: got %v, want ErrHeld", err)
		}
		mustRelease(t, p, <-reader)
		mustRelease(t, p, held)
		eventually(t, "the second writer enters", func() bool { return len(writer) > 0 })
	})
}

// Without Pub/Sub, only polls show that a waiter is alive. Six dead writers must block readers for
// two poll time-outs in total, not for one time-out each.
func TestDeadWritersBlockReadersForTwoTimeoutsWithoutPubSub(t *testing.T) {
	t.Parallel()
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		redistest.NeedsControl(t, f)
		s := redistest.StartClocked(t, f, 1)[0]
		as := createUser(t, []*redistest.Server{s}, "~*", "+@all", "resetchannels")
		l := newReaderRig(t, s, "tickets", func() *goredis.Client { return defaultClient(t, s.Addr, as) })
		l.needsClock()
		l.mustRead()
		for i := range 6 {
			came := l.admin.Time(t.Context()).Val()
			entry := goredis.Z{Score: float64(came.UnixMicro()), Member: fmt.Sprint(ticketAt(came), " inbox", i)}
			l.admin.ZAdd(t.Context(), redis.TicketQueueKey(l.key), entry)
		}
		// Remove the value's "no waiters" prefix, as the first writer's last poll would.
		l.admin.Set(t.Context(), l.key, strings.TrimPrefix(l.admin.Get(t.Context(), l.key).Val(), redis.Unawaited), goredis.KeepTTL)
		l.wantRefused("a new reader just after the first writer's poll", l.reader(readerTestTTL))
		s.MoveClock(writerPollTimeout)
		l.wantRefused("a new reader before the other writers had time to poll", l.reader(readerTestTTL))
		s.MoveClock(writerPollTimeout)
		l.check(l.admitsReader(), "each dead writer costs a silence of its own")
	})
}

func clockIsSetBack(l *readerRig) {
	l.needsClock()
	held := l.mustRead()
	l.startWaiter(l.writer()).hang()
	l.wantErr("renewal", l.renew(held), nil)
	l.server.MoveClock(-24 * time.Hour)
	defer l.server.MoveClock(24 * time.Hour)
	l.wantRefused("a new reader just after the writer's poll", l.reader(readerTestTTL))
	l.server.MoveClock(writerPollTimeout)
	l.check(l.admitsReader(), "a writer counts as waiting for as long as the clock was set back")
	l.wantErr("renewal", l.renew(held), nil)
}

func readersEnterTogether(l *readerRig) {
	writer := l.acquire(l.writer())
	var all []*backgroundWaiter
	for range 3 {
		all = append(all, l.startWaiter(l.reader(readerTestTTL)))
	}
	l.release(writer)
	for _, r := range all {
		r.wantGrant("a reader after the writer")
	}
	l.check(l.inspect().Readers == 3 && l.lockTTL() > time.Minute, "after the writer: %+v", l.inspect())
}

func readersKeepTheOrder(l *readerRig) {
	writer := l.acquire(l.writer())
	r1, r2, w, r3 := l.startWaiter(l.reader(readerTestTTL)), l.startWaiter(l.reader(readerTestTTL)), l.startWaiter(l.writer()), l.startWaiter(l.reader(readerTestTTL))
	l.release(writer)
	a, b := r1.wantGrant("the first reader"), r2.wantGrant("the second reader")
	l.wantRefused("a new reader while a writer waits", l.reader(readerTestTTL))
	l.check(!r3.done() && !w.done(), "somebody has passed the waiting writer, or it has joined the readers")
	l.release(a, b)
	writer = w.wantGrant("the writer")
	l.check(!r3.done(), "a reader has entered beside the writer")
	l.release(writer)
	l.release(r3.wantGrant("the reader behind the writer"))
	l.check(!l.inspect().Held, "the lock is held after all have left")
}

// waitingReaderLeaves checks that readers that give up don't block the writer behind them. One
// reader gives up before the lock is handed to it, and another afterwards.
func waitingReaderLeaves(l *readerRig) {
	writer := l.acquire(l.writer())
	early, late, w := l.startWaiter(l.reader(readerTestTTL)), l.startWaiter(l.reader(readerTestTTL)), l.startWaiter(l.writer())
	early.giveUp()
	l.check(l.inspect().Waiting == 2, "%d wait after one of three has left", l.inspect().Waiting)
	late.hang()
	l.release(writer)
	late.giveUp()
	w.wantGrant("the writer behind readers that have left")
}

// writerIsNextAfterLockExpires deletes the lock's key, so that no release chooses the next holder.
// The waiting writer must still get the lock, although a reader asks first.
func writerIsNextAfterLockExpires(l *readerRig) {
	l.mustRead()
	w := l.startWaiter(l.writer())
	l.admin.Del(l.t.Context(), l.key)
	l.wantRefused("a new reader while a writer waits", l.reader(readerTestTTL))
	w.wantGrant("the writer")
}

// readersYieldToUnqueuedWriter checks that queued readers briefly leave a released lock free, so
// that a writer outside the queue can take it. That writer uses Options.Unordered.
func readersYieldToUnqueuedWriter(l *readerRig) {
	held := l.mustRead()
	outside := *l
	outside.kind = "unordered"
	outside.startWaiter(l.writer()).hang()
	l.check(l.inspect().Waiting != 0, "Inspect says that nobody waits")
	r := l.startWaiter(l.reader(readerTestTTL))
	sent := time.Now()
	l.release(held)
	_, err := l.b.Acquire(l.t.Context(), l.reader(readerTestTTL))
	l.check(errors.Is(err, backend.ErrHeld) || time.Since(sent) > 400*time.Millisecond, "readers leave no gap for the writer: %v", err)
	l.waitUntil("the reader enters after the gap", r.done)
}

// olderReaderComesLate checks that a reader that began to wait before a writer is admitted, even if
// its request arrives after the writer's.
func olderReaderComesLate(l *readerRig) {
	held := l.mustRead()
	older, newer := l.reader(readerTestTTL), l.reader(readerTestTTL)
	older.Ticket = ticketAt(l.admin.Time(l.t.Context()).Val())
	w := l.startWaiter(l.writer())
	newer.Ticket = ticketAt(l.admin.Time(l.t.Context()).Val())
	older = l.acquire(older)
	l.wantRefused("a reader behind the writer", newer)
	l.release(held, older)
	w.wantGrant("the writer")
}

// writerWinsOnOtherNodes simulates a writer that gets the lock from a quorum's other nodes, while a
// reader's release is late on this node. After the writer's release, this node must admit readers
// again.
func writerWinsOnOtherNodes(l *readerRig) {
	held := l.mustRead()
	w := l.startWaiter(l.writer())
	w.hang()
	w.lease.Token = held.Token + 1
	l.wantErr("the writer's release", w.b.Release(l.t.Context(), w.lease), backend.ErrLost)
	l.check(l.admitsReader(), "readers are refused for a writer that has had the lock")
	l.release(held)
	l.check(l.admitsReader(), "readers leave a gap for a writer that has had the lock")
}

// writerLeavesWithTheLastReader releases the last reader between the two scripts that a writer runs
// when it gives up. New readers must then be admitted at once.
func writerLeavesWithTheLastReader(l *readerRig) {
	held := l.mustRead()
	hooked := *l
	hooked.connect = func() *goredis.Client {
		c := l.connect()
		c.AddHook(&scriptWatchHook{text: redis.Lua("reopen"), before: func() {
			_ = l.b.Release(l.t.Context(), held)
			// Extend the gap that readers leave for a writer, so that it can't expire if the test
			// stalls.
			l.admin.PExpire(l.t.Context(), redis.GapKey(l.key), readerTestTTL)
		}})
		return c
	}
	hooked.startWaiter(l.writer()).giveUp()
	l.check(l.admitsReader(), "readers leave a gap for a writer that has left")
	l.check(!l.inspect().Held, "the last reader has not left")
}

func readersAloneAreNeverRefused(l *readerRig) {
	l.needsClock()
	l.mustRead()
	for age := range 120 {
		l.wantRefused("a writer that only tries", l.writer())
		l.check(l.admitsReader(), "a reader is refused after %d s, although no writer waits", age)
		l.server.MoveClock(time.Second)
	}
}

func readersLeaveAGap(l *readerRig) {
	l.needsClock()
	l.b = newQuietBackend(l.t, l.connect(), redis.Options{Unordered: l.kind == "unordered", Gaps: true, MaxTTL: readerTestTTL})
	l.wantGaps()
}

// readersLeaveAGapToASubscriber checks that readers periodically make way for a writer that only
// subscribes and polls, as a Plain writer does.
func readersLeaveAGapToASubscriber(l *readerRig) {
	l.needsClock()
	writer := l.admin.Subscribe(l.t.Context(), redis.WakeChannel(l.key))
	defer writer.Close()
	_, err := writer.Receive(l.t.Context())
	l.wantErr("subscribe", err, nil)
	l.wantGaps()
}

func (l *readerRig) wantGaps() {
	// Try several times, since a stall can make the test miss the seconds in which readers are
	// refused.
	closing := func() time.Time {
		for range 5 {
			l.server.MoveClock(gapPeriod)
			l.setClockTo(gapPeriod - gapDrainTime + 10*time.Millisecond)
			if asked := time.Now(); !l.admitsReader() {
				return asked
			}
		}
		l.fatalf("readers never stop for writers that only poll")
		return time.Time{}
	}
	l.setClockTo(gapPeriod - gapDrainTime)
	long := l.mustRead()
	l.check(l.admitsReader(), "a new group refuses readers")
	closing()
	l.setClockTo(time.Second)
	l.check(l.admitsReader(), "one long reader shuts out all others")

	began := closing()
	l.release(long)
	l.check(!l.admitsReader() || time.Since(began) > 400*time.Millisecond, "there is no gap after the last reader")
	l.release(l.acquire(l.writer()))
	l.check(l.admitsReader(), "the gap goes on after a writer has used it")
}

// plainWriterStopsReaders checks that a waiting Plain writer blocks new readers. Such a writer
// can't mark the lock as awaited, so its session has to take the turnstile, a second lock that
// holds readers back.
func plainWriterStopsReaders(l *readerRig) {
	open := func(b backend.Backend) *mutex.RWMutex {
		s, err := mutex.NewSession(b, nil)
		l.wantErr("new session", err, nil)
		l.t.Cleanup(func() { _ = s.Close(context.Background()) })
		return s.RWMutex(l.key)
	}
	nothing := func(context.Context) error { return nil }
	reader := open(l.b)
	writer := open(newQuietBackend(l.t, l.connect(), redis.Options{Plain: true}))
	held := l.mustRead()
	wrote := make(chan error, 1)
	go func() { wrote <- writer.Do(l.t.Context(), nothing) }()
	stopped := func() bool { return errors.Is(reader.TryRDo(l.t.Context(), nothing), mutex.ErrHeld) }
	l.check(trueWithin(20*time.Second, stopped, l.admin), "readers pass a plain writer")
	l.release(held)
	l.wantErr("the writer", <-wrote, nil)
}

// Readers need the same ACL rights as a queued waiter. A reader without those rights gets an error,
// and leaves nothing on the server.
func TestReadersNeedTheRightsOfAQueuedWaiter(t *testing.T) {
	onRealServer(t, func(t *testing.T, s *redistest.Server) {
		as := func(rights ...[]string) func() *goredis.Client {
			login := createUser(t, []*redistest.Server{s}, append(slices.Concat(rights...), "~*", "&*")...)
			return func() *goredis.Client { return defaultClient(t, s.Addr, login) }
		}
		for _, name := range []string{"share", "writer", "order"} {
			t.Run(name, func(t *testing.T) { runReaderScenario(t, s, name, as(scriptRights, queueRights, wakeRights)) })
		}
		l := newReaderRig(t, s, "unordered", as(scriptRights))
		if _, err := l.b.Acquire(t.Context(), l.reader(readerTestTTL)); err == nil || backend.IsDefinite(err) || l.inspect().Held {
			t.Errorf("without +zrange: got %v and %+v, want the server's error and a free key", err, l.inspect())
		}
		mustAcquire(t, newQuietBackend(t, s.Client(), redis.Options{MaxTTL: readerTestTTL}), l.reader(readerTestTTL))
		if seen := l.inspect(); !seen.Held || seen.Readers != 1 {
			t.Errorf("Inspect without +zrange: got %+v, want a reader", seen)
		}
	})
}

// The side keys of readers are in the slot of their lock, whatever the lock's name is.
func TestReadersWorkOnAClusterWithAnyKey(t *testing.T) {
	onCluster(t, 3, 0, func(t *testing.T, c *redistest.Cluster) {
		b := newClusterBackend(t, c)
		keys := []string{"k", "k{tag}", "k}", "k{}"}
		for _, key := range keys {
			want := newLease(key, queueTestTTL)
			want.Reader = true
			first := mustAcquire(t, b, want)
			want.Owner = "second"
			mustRelease(t, b, mustAcquire(t, b, want))
			if err := errors.Join(b.Renew(t.Context(), first), b.Describe(t.Context(), first, backend.Holder{})); err != nil {
				t.Error(err)
			}
		}
		all, err := b.List(t.Context(), "k")
		if err != nil || len(all) != len(keys) {
			t.Fatalf("List: %+v, %v", all, err)
		}
		for _, one := range all {
			if _, err := b.Revoke(t.Context(), one.Key, one.Token); err != nil || one.Readers != 1 {
				t.Errorf("%q has %d readers; Revoke: %v", one.Key, one.Readers, err)
			}
		}
	})
}

func TestPlainGrantsReadersExclusively(t *testing.T) {
	onEachServer(t, func(t *testing.T, s *redistest.Server) {
		b, want := newQuietBackend(t, s.Client(), redis.Options{Plain: true}), newLease("k", queueTestTTL)
		want.Reader = true
		got, err := b.Acquire(t.Context(), want)
		if err != nil || got.Shared || ownerOf(s.Look(), "k") != want.Owner {
			t.Fatalf("shared %v, %v; want an ordinary lock", got.Shared, err)
		}
		mustRelease(t, b, got)
	})
}

// Readers and writers of several processes contend, and some give up. No writer may overlap another
// holder, and the lock must end up free.
func TestReadersAndWritersInAStorm(t *testing.T) {
	onRealServer(t, func(t *testing.T, s *redistest.Server) {
		for _, kind := range waitingKinds {
			t.Run(kind, func(t *testing.T) { stormOfReaders(newReaderRig(t, s, kind, s.Client)) })
		}
	})
}

func stormOfReaders(l *readerRig) {
	const writing = 1000
	var inside, lastWrite atomic.Int64
	var all sync.WaitGroup
	for i := range 8 {
		b, reader, weight := l.client(), i > 1, int64(1)
		if !reader {
			weight = writing
		}
		all.Go(func() {
			for round := range effort.Rounds(60) {
				want, patience := l.reader(readerTestTTL), time.Minute
				if want.Reader = reader; l.kind == "tickets" {
					want.Ticket = ticketAt(time.Now())
				}
				if round%5 == 4 {
					patience = time.Millisecond
				}
				ctx, cancel := context.WithTimeout(l.t.Context(), patience)
				got, err := waitAndAcquire(ctx, b, want)
				cancel()
				if err == nil {
					n := inside.Add(weight)
					if overlaps := n >= writing && n != weight || int64(got.Token) <= lastWrite.Load(); overlaps && time.Now().Before(got.Until()) {
						l.t.Errorf("%d inside (a writer counts %d), with token %d after a writer's %d", n, writing, got.Token, lastWrite.Load())
					}
					if !reader {
						lastWrite.Store(int64(got.Token))
					}
					time.Sleep(time.Millisecond)
					inside.Add(-weight)
				} else if patience == time.Minute {
					l.t.Errorf("reader %v: %v", reader, err)
					return
				}
				if err := b.Release(l.t.Context(), got); err != nil && time.Now().Before(got.Until()) {
					l.t.Errorf("release: %v", err)
				}
			}
		})
	}
	all.Wait()
	l.waitUntil("the lock is free, and nobody waits", func() bool { return !l.inspect().Held && l.inspect().Waiting <= 0 })
}

// If a node has lost a reader's lease, the reader's next renewal restores the lease, even though a
// writer waits on that node.
func TestRenewalRestoresReaderDespiteWaitingWriter(t *testing.T) {
	withQueueRig(t, func(c *queueRig) {
		t, ctx, node := c.t, c.t.Context(), c.servers[0].Look()
		read := func() backend.Lease {
			want := newLease("k", queueTestTTL)
			want.Reader = true
			return mustAcquire(t, c.clients[0], want)
		}
		readers := func() []string { return node.ZRange(ctx, redis.ReadersKey("k"), 0, -1).Val() }
		read()
		eventually(t, "the node has the first reader", func() bool { return len(readers()) == 1 })
		first, second := readers()[0], read()
		eventually(t, "the node has both", func() bool { return len(readers()) == 2 })
		node.ZRem(ctx, redis.ReadersKey("k"), slices.DeleteFunc(readers(), func(id string) bool { return id == first })[0])

		waiting, cancel := context.WithCancel(ctx)
		var writer sync.WaitGroup
		defer writer.Wait()
		defer cancel()
		writer.Go(func() {
			for want := newLease("k", queueTestTTL); waiting.Err() == nil; {
				hint, _ := c.clients[1].Wait(waiting, want)
				want.Ticket = hint.Ticket
			}
		})
		eventually(t, "the writer is in the queue", func() bool { return node.ZCard(ctx, redis.TicketQueueKey("k")).Val() > 0 })
		second.Start = time.Now()
		if err := c.clients[0].Renew(ctx, second); err != nil {
			t.Fatal(err)
		}
		eventually(t, "the node has the reader again", func() bool { return len(readers()) == 2 })
	})
}

// readerHasOneVote checks that two nodes of a quorum that lead to one server don't both grant the
// same reader.
func readerHasOneVote(l *readerRig) {
	onNode := l.reader(readerTestTTL)
	onNode.Owner += "/reader/0/3"
	twins := quorum.Twins(onNode.Owner)
	l.check(len(twins) == 2, "the test's owner has the twins %q", twins)
	held := l.acquire(onNode)
	twin := l.reader(readerTestTTL)
	twin.Owner = twins[0]
	l.wantRefused("the same reader through another node", twin)
	twin.Owner, twin.Token = twins[1], held.Token
	l.wantRefused("its repair through another node", twin)
	l.acquire(onNode)
}

// With minimal rights, readers must still be admitted if nobody waits, and must still notice a
// subscribed writer.
func TestGapsWithoutTheRightToCountSubscribers(t *testing.T) {
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		redistest.NeedsReal(t, f)
		s := redistest.StartClocked(t, f, 1)[0]
		with := func(rights ...string) *readerRig {
			login := createUser(t, []*redistest.Server{s}, slices.Concat(scriptRights, queueRights, rights, []string{"~*", "&*"})...)
			return newReaderRig(t, s, "unordered", func() *goredis.Client { return defaultClient(t, s.Addr, login) })
		}
		readersAloneAreNeverRefused(with())
		readersAloneAreNeverRefused(with(wakeRights...))
		readersLeaveAGapToASubscriber(with(wakeRights...))
	})
}
