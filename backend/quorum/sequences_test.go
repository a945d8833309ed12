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

// TestRandomSequences picks at random among all call sequences that the backend contract allows.
// Package mutex uses only a few of them. The test repeats calls after any answer, including a
// refusal, and after the lease has expired. In between, owners raise their tokens, wait and
// release, and processes close their quorum and start again. Now and then a minority of the nodes
// is unhealthy.
func TestRandomSequences(t *testing.T) {
	for seed := *firstSeed; seed < *firstSeed+effort.Rounds(*scheduleCount/4) && !t.Failed(); seed++ {
		synctest.Test(t, func(t *testing.T) {
			r := &seededRun{t: t, seed: seed, rng: rand.New(rand.NewPCG(uint64(seed), 3))}
			s := &sequenceRun{seededRun: r, ttl: []time.Duration{scheduleTTL, time.Minute}[r.randInt(2)]}
			for i := range 1 + r.randInt(5) {
				node := &modelServer{timeBasedTokens: i == 0 || r.randInt(4) > 0, clockAhead: r.randDuration(2 * ms)}
				s.servers = append(s.servers, newOrderedServer(node))
			}
			s.runRound("first")
			s.runRound("second")
			r.checkHolds()
			time.Sleep(s.ttl + time.Second)
			for i, o := range s.servers {
				if owner := o.server.holder(); owner != "" {
					t.Errorf("seed %d: node %d is held by %s beyond its term", seed, i, owner)
				}
			}
		})
	}
}

type sequenceRun struct {
	*seededRun
	ttl            time.Duration
	servers        []*orderedServer
	sent           atomic.Int64
	serverLostData bool
	abandoned      sync.Map // owners that were never released
}

// What can be wrong with a minority of the nodes.
const (
	faultLosesRequests = iota
	faultLosesReplies
	faultSlow
	faultFrozen // the node runs all requests when it thaws
	faultLosesReleases
	faultLosesData
	numFaults
)

// randomFaults picks faults at random, and returns a function that applies them to each message
// until healed is set.
func (s *sequenceRun) randomFaults(healed *atomic.Bool) func(node int, op string) messageFate {
	begun, far, loss := time.Now(), []time.Duration{ms / 2, 3 * ms, 8 * ms}[s.randInt(3)], []int{0, 5, 30}[s.randInt(3)]
	sick, ill, only := s.randInt((len(s.servers)+1)/2), s.randInt(numFaults), []string{"", "acquire", "renew", "release"}[s.randInt(4)]
	if sick > 0 && ill == faultLosesData {
		s.serverLostData = true
		time.AfterFunc(s.randDuration(100*ms), func() { s.servers[0].restartEmpty(s.ttl) })
	}
	const spell = 150 * ms
	return func(node int, op string) messageFate {
		f := messageFate{requestDelay: s.randDuration(far), replyDelay: s.randDuration(far)}
		if healed.Load() {
			return f
		}
		if only == "" || only == op {
			f.requestLost, f.replyLost = s.randInt(100) < loss, s.randInt(100) < loss
		}
		if now := time.Since(begun); node < sick && (now/spell+time.Duration(node))%2 == 0 {
			f.requestLost = f.requestLost || ill == faultLosesRequests || ill == faultLosesReleases && op == "release"
			f.replyLost = f.replyLost || ill == faultLosesReplies
			switch ill {
			case faultSlow:
				f.requestDelay += 20 * ms
			case faultFrozen:
				f.requestDelay += spell - now%spell
			}
		}
		return f
	}
}

// runRound lets two processes contend for the lock under random faults. It then ends the faults,
// and checks that no lease is left behind.
func (s *sequenceRun) runRound(name string) {
	var healed atomic.Bool
	var all sync.WaitGroup
	befall := s.randomFaults(&healed)
	for process := range 2 {
		var nodes []backend.Backend
		for i, to := range s.servers {
			way := newLink(s.t, to, func(op string, _ backend.Lease) messageFate { return befall(i, op) })
			nodes = append(nodes, numberMessages(way, &s.sent, func() time.Duration { return s.randDuration(50 * ms) }))
		}
		q, err := quorum.New(nodes, &quorum.Options{NodeTimeout: []time.Duration{60 * ms, 200 * ms}[s.randInt(2)]})
		if err != nil {
			s.t.Fatal(err)
		}
		for id := range 1 + s.randInt(3) {
			all.Go(func() {
				for i := range 8 {
					s.runOwner(q, fmt.Sprint(name, process, "/", id, "-", i))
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
	if s.randInt(3) == 0 {
		return // leases with pending releases are left to expire
	}
	time.Sleep(2 * time.Second)
	for i, o := range s.servers {
		owner := o.server.holder()
		if _, left := s.abandoned.Load(owner); owner != "" && !left {
			s.t.Errorf("seed %d: node %d is still held by %s", s.seed, i, owner)
		}
	}
}
