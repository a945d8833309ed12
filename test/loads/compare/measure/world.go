package main

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/mutex"
)

const (
	ms  = time.Millisecond
	sec = time.Second
)

// simulation is one run of a load. Only the load's own goroutine may draw parameters and start
// processes.
type simulation struct {
	newClient clientFactory
	network   *network
	tally     tally
	callers   sync.WaitGroup

	random      *rand.Rand
	drawnParams []string

	sessions []*mutex.Session
	backends []backend.Backend
}

func newSimulation(s clientFactory, random *rand.Rand) *simulation {
	w := &simulation{newClient: s, random: random}
	w.network = &network{random: w.newRandom(), latency: latency{median: 2 * ms}}
	return w
}

// newRandom returns a separate random source for another goroutine, so that goroutine scheduling
// can't change the load's random parameters.
func (w *simulation) newRandom() *rand.Rand { return rand.New(rand.NewPCG(w.random.Uint64(), 0)) }

// drawParam returns a random value from least to most, distributed log-uniformly, and records it
// under name for the report.
func drawParam[T int | time.Duration](w *simulation, name string, least, most T) T {
	factor := math.Pow(float64(most)/float64(least), w.random.Float64())
	value := T(math.Round(float64(least) * factor))
	w.drawnParams = append(w.drawnParams, fmt.Sprint(name, "=", value))
	return value
}

// drawLatency returns a random latency whose median lies in the range [least, most].
func (w *simulation) drawLatency(least, most time.Duration, maxSpread float64) latency {
	l := latency{median: drawParam(w, "latency", least, most), spread: maxSpread * w.random.Float64()}
	w.drawnParams = append(w.drawnParams, fmt.Sprintf("spread=%.2f", l.spread))
	return l
}

// newSession returns a new session that reaches the store over the simulated network.
func (w *simulation) newSession() *mutex.Session { return w.newSessionOn(w.network) }

// newLowLatencySession returns a new session whose requests take almost no time, and use none of
// the store's limited capacity.
func (w *simulation) newLowLatencySession() *mutex.Session {
	return w.newSessionOn(&network{random: w.newRandom(), latency: latency{median: 10 * time.Microsecond}})
}

func (w *simulation) newSessionOn(n *network) *mutex.Session {
	b := w.newClient(n)
	if *slowdown > 0 {
		b = backend.NewLayer(backend.Hooks{Around: delayCall})(b)
	}
	s := must(mutex.NewSession(b, &mutex.Options{Report: func(string, error) {}}))
	w.backends = append(w.backends, b)
	w.sessions = append(w.sessions, s)
	return s
}

// delayCall is the planted slowdown.
func delayCall(ctx context.Context, c backend.Call) (backend.Reply, error) {
	if err := sleep(ctx, *slowdown); err != nil {
		return backend.Reply{}, err
	}
	return c.Next(ctx)
}

// close closes all sessions and backends. It ignores errors, since some loads leave the store
// unable to answer.
func (w *simulation) close() {
	w.network.setLatency(latency{median: ms})
	for i, s := range w.sessions {
		_ = s.Close(context.Background())
		_ = backend.Close(context.Background(), w.backends[i])
	}
	time.Sleep(time.Minute) // let the requests in flight finish
}

// hold is a *mutex.Hold or a *mutex.Holds.
type hold interface {
	Err() error
	Unlock(context.Context) error
}

// withLock locks within the deadline, works and unlocks. It returns the error of the locking.
func withLock[H hold](lock func(context.Context) (H, error), deadline time.Duration, work func(hold)) error {
	ctx, cancel := context.WithTimeout(context.Background(), deadline)
	defer cancel()
	h, err := lock(ctx)
	if err != nil {
		return err
	}
	work(h)
	// Ignore the error: a failed Unlock blocks later callers, which shows in the results.
	_ = h.Unlock(context.Background())
	return nil
}

func workBriefly(hold) { time.Sleep(ms) }
