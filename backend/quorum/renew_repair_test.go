package quorum_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/mutex"
)

// racedQuorum is a quorum of three nodes. The loser of a race holds the key on the last node for a
// while.
type racedQuorum struct {
	*quorum.Backend
	firstIsDead atomic.Bool
	repairs     atomic.Int64
}

// newRacedQuorum returns a quorum of three nodes. On the last node, the loser of a race holds the
// key for the duration loserStays. That node answers after the given latency, and the others after
// 2 ms.
func newRacedQuorum(t *testing.T, loserStays, latency time.Duration) *racedQuorum {
	r := new(racedQuorum)
	var nodes []backend.Backend
	for i, delay := range []time.Duration{2 * ms, 2 * ms, latency} {
		node := memory.New(nil)
		if i == 2 && loserStays > 0 {
			_, err := node.Acquire(t.Context(), backend.Lease{Key: "k", Owner: "loser", TTL: loserStays})
			wantErrorIs(t, err, nil)
		}
		around := func(ctx context.Context, c backend.Call) (backend.Reply, error) {
			if quorum.IsRepair(ctx) {
				r.repairs.Add(1)
			}
			if i == 0 && r.firstIsDead.Load() {
				return backend.Reply{}, backend.ErrUnavailable
			}
			defer time.Sleep(delay)
			return c.Next(ctx)
		}
		nodes = append(nodes, backend.NewLayer(backend.Hooks{Around: around})(node))
	}
	var err error
	r.Backend, err = quorum.New(nodes, nil)
	wantErrorIs(t, err, nil)
	t.Cleanup(func() { _ = r.Close(context.Background()) })
	return r
}

func wantErrorIs(t *testing.T, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Fatalf("got %v, want %v", got, want)
	}
}

func (r *racedQuorum) wantRepairs(t *testing.T, want int64) {
	t.Helper()
	if got := r.repairs.Load(); got != want {
		t.Errorf("got %d repairs, want %d", got, want)
	}
}

func TestContendedGrantSurvivesNodeFailure(t *testing.T) {
	for name, c := range map[string]struct {
		loserStays, latency, diesAfter time.Duration
		reader                         bool
		repairs                        int64
	}{
		"no race":                {diesAfter: time.Second},
		"refusal before the win": {loserStays: 50 * ms, diesAfter: 101 * ms, repairs: 1},
		"refusal after the win":  {loserStays: 50 * ms, latency: 20 * ms, diesAfter: 121 * ms, repairs: 1},
		"reader":                 {loserStays: 50 * ms, reader: true, diesAfter: time.Second, repairs: 1},
		"slow loser":             {loserStays: 600 * ms, diesAfter: time.Second, repairs: 3},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				q := newRacedQuorum(t, c.loserStays, c.latency)
				want := leaseFor("winner")
				want.Reader = c.reader
				ctx, cancel := context.WithCancel(t.Context())
				got, err := q.Acquire(ctx, want)
				cancel()
				wantErrorIs(t, err, nil)

				time.Sleep(c.diesAfter)
				q.firstIsDead.Store(true)
				wantErrorIs(t, q.Renew(t.Context(), got), nil)
				q.wantRepairs(t, c.repairs)
			})
		})
	}
}

func TestRepairTriesAreLimitedByCountAndTTL(t *testing.T) {
	for ttl, want := range map[time.Duration]int64{time.Minute: 3, time.Second: 2, 150 * ms: 0} {
		synctest.Test(t, func(t *testing.T) {
			q := newRacedQuorum(t, time.Hour, 0)
			_, err := q.Acquire(t.Context(), backend.Lease{Key: "k", Owner: "winner", TTL: ttl})
			wantErrorIs(t, err, nil)
			time.Sleep(time.Minute)
			q.wantRepairs(t, want)
		})
	}
}

func TestEndOfAHoldCancelsItsRepair(t *testing.T) {
	for name, c := range map[string]struct {
		end     func(*testing.T, *racedQuorum, backend.Lease) error
		repairs int64 // the number of repairs that ending the hold causes
	}{
		"Release": {end: func(t *testing.T, q *racedQuorum, held backend.Lease) error { return q.Release(t.Context(), held) }},
		"Close":   {end: func(t *testing.T, q *racedQuorum, _ backend.Lease) error { return q.Close(t.Context()) }},
		"Park": {repairs: 1, end: func(t *testing.T, q *racedQuorum, held backend.Lease) error {
			return q.Park(t.Context(), held, time.Hour, backend.Holder{})
		}},
		"Transfer": {repairs: 1, end: func(t *testing.T, q *racedQuorum, held backend.Lease) error {
			_, err := q.Transfer(t.Context(), held, leaseFor("next"))
			return err
		}},
		"loss": {end: func(t *testing.T, q *racedQuorum, held backend.Lease) error {
			_, err := q.Revoke(t.Context(), held.Key, held.Token)
			wantErrorIs(t, q.Renew(t.Context(), held), backend.ErrLost)
			return err
		}},
	} {
		for _, latency := range []time.Duration{0, 10 * ms} {
			t.Run(fmt.Sprint(name, "/", latency), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					q := newRacedQuorum(t, 90*ms, latency)
					wantErrorIs(t, c.end(t, q, mustAcquire(t, q.Backend, "winner")), nil)
					time.Sleep(time.Minute)
					q.wantRepairs(t, c.repairs)
				})
			})
		}
	}
}

func TestSimultaneousJobsSurviveNodeFailure(t *testing.T) {
	const hosts, jobs = 3, 30
	synctest.Test(t, func(t *testing.T) {
		var firstIsDead atomic.Bool
		var nodes []backend.Backend
		for i := range 3 {
			nodes = append(nodes, newLink(t, memory.New(nil), func(string, backend.Lease) messageFate {
				return messageFate{requestDelay: rand.N(2 * ms), replyDelay: ms, requestLost: i == 0 && firstIsDead.Load()}
			}))
		}
		var ran atomic.Int64
		var all sync.WaitGroup
		for range hosts {
			q, err := quorum.New(nodes, nil)
			wantErrorIs(t, err, nil)
			defer q.Close(t.Context())
			s, err := mutex.NewSession(q, nil)
			wantErrorIs(t, err, nil)
			defer s.Close(t.Context())
			for job := range jobs {
				all.Go(func() {
					h, err := s.Mutex(fmt.Sprint(job)).TryHold(t.Context())
					if err != nil {
						return
					}
					ran.Add(1)
					time.Sleep(12 * time.Second)
					if err := h.Unlock(t.Context()); err != nil {
						t.Error(err)
					}
				})
			}
		}
		time.Sleep(2 * time.Second)
		firstIsDead.Store(true)
		all.Wait()
		if ran.Load() != jobs {
			t.Errorf("%d jobs ran, want %d", ran.Load(), jobs)
		}
	})
}
