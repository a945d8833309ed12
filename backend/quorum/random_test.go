package quorum_test

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/internal/testing/effort"
)

var (
	firstSeed     = flag.Int64("seed", 1, "first seed of TestRandomSchedules")
	scheduleCount = flag.Int64("schedules", effort.Rounds[int64](200), "how many seeds TestRandomSchedules runs")
)

// TestRandomSchedules runs clients against nodes whose messages are late, lost, or applied without
// an answer, and whose clocks are off by less than the drift allowance. A fixed minority of the
// nodes is often silent, and the nodes start with different token counters. No node ever loses a
// lock.
func TestRandomSchedules(t *testing.T) {
	holds := 0
	for seed := *firstSeed; seed < *firstSeed+*scheduleCount && !t.Failed(); seed++ {
		synctest.Test(t, func(t *testing.T) { holds += runSchedule(t, seed) })
	}
	t.Logf("%d holds in %d schedules from seed %d", holds, *scheduleCount, *firstSeed)
	if holds == 0 {
		t.Error("no lock was ever held: the schedules show nothing")
	}
}

// observedHold is one hold as its holder saw it.
type observedHold struct {
	askedAt, grantedAt, endedAt time.Time
	token                       backend.Token
	owner                       string
}

type seededRun struct {
	t     *testing.T
	seed  int64
	nodes cluster
	mu    sync.Mutex
	rng   *rand.Rand
	holds []observedHold
}

func (r *seededRun) randInt(n int) int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.rng.IntN(n)
}

// randDuration returns a random duration below d.
func (r *seededRun) randDuration(d time.Duration) time.Duration {
	return time.Duration(r.randInt(int(d)))
}

const scheduleTTL = 200 * ms

func runSchedule(t *testing.T, seed int64) int {
	r := &seededRun{t: t, seed: seed, rng: rand.New(rand.NewPCG(uint64(seed), 1))}
	size := []int{3, 5}[r.randInt(2)]
	r.nodes = newCluster(make([]backend.Token, size)...)
	for _, s := range r.nodes {
		s.timeBasedTokens = r.randInt(4) > 0
		s.lock.Counter = backend.Token(r.randInt(3))
		s.clockAhead = r.randDuration(2 * ms)
	}
	sick := r.randInt(size/2 + 1)
	// Choose the longest one-way delay: the nodes are either distant or near.
	far := []time.Duration{8 * ms, ms}[r.randInt(2)]
	var clients sync.WaitGroup
	for c := range 3 {
		loss := r.randInt(6)
		q := r.nodes.newClient(t, &quorum.Options{NodeTimeout: 60 * ms}, func(node int, op string, _ backend.Lease) messageFate {
			f := messageFate{requestDelay: r.randDuration(far), replyDelay: r.randDuration(far)}
			if r.randInt(20) == 0 {
				f.requestDelay += r.randDuration(2 * scheduleTTL)
			}
			f.requestLost = node < sick && r.randInt(2) == 0 || r.randInt(100) < loss
			f.replyLost = r.randInt(100) < loss
			return f
		})
		clients.Go(func() { r.runClient(q, c) })
	}
	clients.Wait()
	time.Sleep(3 * scheduleTTL) // wait for the messages that are still in flight
	r.checkHolds()
	return len(r.holds)
}

// runClient takes the lock several times. It renews some holds, and lets others expire.
func (r *seededRun) runClient(q *quorum.Backend, id int) {
	for i := range 12 {
		want := backend.Lease{Key: "k", Owner: fmt.Sprint(id, "-", i), TTL: scheduleTTL, Start: time.Now()}
		ctx, cancel := context.WithTimeout(context.Background(), 40*ms+r.randDuration(120*ms))
		got, err := q.Acquire(ctx, want)
		cancel()
		if err != nil {
			q.Release(ctx, want)
			time.Sleep(r.randDuration(30 * ms))
			continue
		}
		h := observedHold{askedAt: want.Start, grantedAt: time.Now(), token: got.Token, owner: got.Owner}
		if h.grantedAt.Before(got.Until()) {
			got = r.holdAndRenew(q, got)
			h.endedAt = earlierOf(time.Now(), got.Until())
			r.mu.Lock()
			r.holds = append(r.holds, h)
			r.mu.Unlock()
		}
		ctx, cancel = context.WithTimeout(context.Background(), r.randDuration(100*ms))
		q.Release(ctx, got)
		cancel()
		time.Sleep(r.randDuration(30 * ms))
	}
}

// holdAndRenew holds the lease for a while and renews it. It returns the lease as last renewed.
func (r *seededRun) holdAndRenew(q *quorum.Backend, got backend.Lease) backend.Lease {
	for range r.randInt(4) {
		time.Sleep(r.randDuration(scheduleTTL / 2))
		next := got
		next.TTL, next.Start = scheduleTTL, time.Now()
		if !next.Start.Before(got.Until()) {
			return got
		}
		ctx, cancel := context.WithDeadline(context.Background(), got.Until())
		err := q.Renew(ctx, next)
		cancel()
		if err == nil && time.Now().Before(got.Until()) {
			got = next
		}
	}
	time.Sleep(r.randDuration(scheduleTTL / 3))
	return got
}

// checkHolds checks that no holds overlap, and that a later hold has a larger token.
func (r *seededRun) checkHolds() {
	for i, a := range r.holds {
		for _, b := range r.holds[:i] {
			switch {
			case a.grantedAt.Before(b.endedAt) && b.grantedAt.Before(a.endedAt):
				r.t.Errorf("seed %d: two holds overlap: %v and %v", r.seed, a, b)
			case a.token == b.token:
				r.t.Errorf("seed %d: two holds share token %d: %v and %v", r.seed, a.token, a, b)
			case a.grantedAt.Before(b.askedAt) && a.token > b.token, b.grantedAt.Before(a.askedAt) && b.token > a.token:
				r.t.Errorf("seed %d: a token went back: %v and %v", r.seed, a, b)
			}
		}
	}
}

func earlierOf(a, b time.Time) time.Time {
	if a.Before(b) {
		return a
	}
	return b
}

func (h observedHold) String() string {
	return fmt.Sprintf("[%s token %d asked %s told %s ended %s]", h.owner, h.token,
		h.askedAt.Format("05.000000"), h.grantedAt.Format("05.000000"), h.endedAt.Format("05.000000"))
}
