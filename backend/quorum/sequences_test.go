package quorum_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/internal/testing/effort"
)

// TestRandomSequences makes all sequences of calls that the contract allows, of which package mutex
// makes only a few. A call is repeated after any answer, after its term, and after a refusal.
// Raises, waits and releases come in between, and processes close their quorum and start again. Now
// and then a minority of the nodes is unhealthy.
func TestRandomSequences(t *testing.T) {
	for seed := *firstSeed; seed < *firstSeed+effort.Rounds(*schedules/4) && !t.Failed(); seed++ {
		synctest.Test(t, func(t *testing.T) {
			r := &run{t: t, seed: seed, rng: rand.New(rand.NewPCG(uint64(seed), 3))}
			s := &sequences{run: r, ttl: []time.Duration{term, time.Minute}[r.n(2)]}
			for i := range 1 + r.n(5) {
				node := &server{clocked: i == 0 || r.n(4) > 0, ahead: r.within(2 * ms)}
				s.servers = append(s.servers, newOrderly(node))
			}
			s.round("first")
			s.round("second")
			r.check()
			time.Sleep(s.ttl + time.Second)
			for i, o := range s.servers {
				if owner := o.server.held(); owner != "" {
					t.Errorf("seed %d: node %d is held by %s beyond its term", seed, i, owner)
				}
			}
		})
	}
}

type sequences struct {
	*run
	ttl     time.Duration
	servers []*orderly
	sent    atomic.Int64
	forgot  bool     // one of the servers did
	left    sync.Map // owners that were never released
}

// What can be wrong with a minority of the nodes.
const (
	unreachable = iota
	silent
	slow
	frozen // and carries out all requests when it thaws
	unreleased
	forgetful
	ills
)

// illness is what befalls messages until it is healed.
func (s *sequences) illness(healed *atomic.Bool) func(node int, op string) fate {
	begun, far, loss := time.Now(), []time.Duration{ms / 2, 3 * ms, 8 * ms}[s.n(3)], []int{0, 5, 30}[s.n(3)]
	sick, ill, only := s.n((len(s.servers)+1)/2), s.n(ills), []string{"", "acquire", "renew", "release"}[s.n(4)]
	if sick > 0 && ill == forgetful {
		s.forgot = true
		time.AfterFunc(s.within(100*ms), func() { s.servers[0].forget(s.ttl) })
	}
	const spell = 150 * ms
	return func(node int, op string) fate {
		f := fate{there: s.within(far), back: s.within(far)}
		if healed.Load() {
			return f
		}
		if only == "" || only == op {
			f.lost, f.mute = s.n(100) < loss, s.n(100) < loss
		}
		if now := time.Since(begun); node < sick && (now/spell+time.Duration(node))%2 == 0 {
			f.lost = f.lost || ill == unreachable || ill == unreleased && op == "release"
			f.mute = f.mute || ill == silent
			switch ill {
			case slow:
				f.there += 20 * ms
			case frozen:
				f.there += spell - now%spell
			}
		}
		return f
	}
}

// round has two processes contend. Then all nodes are healthy, and nothing may be left behind.
func (s *sequences) round(name string) {
	var healed atomic.Bool
	var all sync.WaitGroup
	befall := s.illness(&healed)
	for process := range 2 {
		var nodes []backend.Backend
		for i, to := range s.servers {
			way := newLink(s.t, to, func(op string, _ backend.Lease) fate { return befall(i, op) })
			nodes = append(nodes, numbered(way, &s.sent, func() time.Duration { return s.within(50 * ms) }))
		}
		q, err := quorum.New(nodes, &quorum.Options{NodeTimeout: []time.Duration{60 * ms, 200 * ms}[s.n(2)]})
		if err != nil {
			s.t.Fatal(err)
		}
		for id := range 1 + s.n(3) {
			all.Go(func() {
				for i := range 8 {
					s.live(q, fmt.Sprint(name, process, "/", id, "-", i))
				}
			})
		}
		defer func() {
			if err := q.Close(context.Background()); err != nil {
				s.t.Error(err)
			}
		}()
	}
	all.Wait()
	healed.Store(true)
	if s.n(3) == 0 {
		return // what is owed ends by its term
	}
	time.Sleep(2 * time.Second)
	for i, o := range s.servers {
		owner := o.server.held()
		if _, left := s.left.Load(owner); owner != "" && !left {
			s.t.Errorf("seed %d: node %d is still held by %s", s.seed, i, owner)
		}
	}
}
