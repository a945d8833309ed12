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

// world is one run of a load. Only the load's own goroutine may draw parameters and start processes.
type world struct {
	store   store
	network *network
	tally   tally
	callers sync.WaitGroup

	random *rand.Rand
	drawn  []string

	sessions []*mutex.Session
	backends []backend.Backend
}

func newWorld(s store, random *rand.Rand) *world {
	w := &world{store: s, random: random}
	w.network = &network{random: w.newRandom(), latency: latency{median: 2 * ms}}
	return w
}

// newRandom returns a source for another goroutine, so that the schedule can't change the parameters.
func (w *world) newRandom() *rand.Rand { return rand.New(rand.NewPCG(w.random.Uint64(), 0)) }

// draw returns a parameter whose logarithm is evenly distributed, and notes it for the report.
func draw[T int | time.Duration](w *world, name string, least, most T) T {
	factor := math.Pow(float64(most)/float64(least), w.random.Float64())
	value := T(math.Round(float64(least) * factor))
	w.drawn = append(w.drawn, fmt.Sprint(name, "=", value))
	return value
}

// drawLatency returns a latency with a median from least to most.
func (w *world) drawLatency(least, most time.Duration, maxSpread float64) latency {
	l := latency{median: draw(w, "latency", least, most), spread: maxSpread * w.random.Float64()}
	w.drawn = append(w.drawn, fmt.Sprintf("spread=%.2f", l.spread))
	return l
}

// process returns a new session that reaches the store over the world's network.
func (w *world) process() *mutex.Session { return w.processOn(w.network) }

// nearProcess returns a new session whose requests take next to no time, and no capacity.
func (w *world) nearProcess() *mutex.Session {
	return w.processOn(&network{random: w.newRandom(), latency: latency{median: 10 * time.Microsecond}})
}

func (w *world) processOn(n *network) *mutex.Session {
	b := w.store(n)
	s := must(mutex.NewSession(b, &mutex.Options{Report: func(string, error) {}}))
	w.backends = append(w.backends, b)
	w.sessions = append(w.sessions, s)
	return s
}

// close ignores errors, since some loads leave the store unable to answer.
func (w *world) close() {
	w.network.set(latency{median: ms})
	for i, s := range w.sessions {
		_ = s.Close(context.Background())
		_ = backend.Close(context.Background(), w.backends[i])
	}
	time.Sleep(time.Minute) // for the requests that are still under way
}

// hold is a *mutex.Hold or a *mutex.Holds.
type hold interface {
	Err() error
	Unlock(context.Context) error
}

// use locks within the deadline, works and unlocks. It returns the error of the locking.
func use[H hold](lock func(context.Context) (H, error), deadline time.Duration, work func(hold)) error {
	ctx, cancel := context.WithTimeout(context.Background(), deadline)
	defer cancel()
	h, err := lock(ctx)
	if err != nil {
		return err
	}
	work(h)
	_ = h.Unlock(context.Background()) // a failure shows in the figures of the next callers
	return nil
}

func briefly(hold) { time.Sleep(ms) }
