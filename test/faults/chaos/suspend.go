package main

import (
	"context"
	"errors"
	"time"
)

// sleeps reports whether a client has its own machine, which can be suspended. Most don't, because
// reading a clock is much slower there.
func sleeps(number int) bool { return number%5 == 1 }

// sleepers are the clients that can be suspended.
func (w *world) sleepers() (all []*slot) {
	for _, s := range w.clients {
		if s.config.Sleeps {
			all = append(all, s)
		}
	}
	return all
}

// start starts all clients. If suspension is unavailable, they run without it.
func (w *world) start() {
	w.tb.Helper()
	for _, s := range w.clients {
		err := s.start(w.Dir)
		if err != nil && s.config.Sleeps {
			w.tb.Logf("not checked: what comes of suspended machines: %v", err)
			s.kill()
			s.config.Sleeps = false
			err = s.start(w.Dir)
		}
		if err != nil {
			w.tb.Fatal(err)
		}
	}
}

// suspend suspends the process, and returns the function that resumes it.
func (s *slot) suspend() (resume func(), err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	m := s.machine
	if m == nil {
		return nil, errors.New("it could not be started again")
	}
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		m.Resume() // fails if it was killed meanwhile
	}, m.Suspend()
}

// sleeper is one of the clients that can be suspended.
func (n *nemesis) sleeper(s *strike) *slot {
	able := n.sleepers()
	c := able[s.dice.IntN(len(able))]
	s.Client = c.number
	return c
}

// suspendClient suspends a machine, regardless of other faults of its process.
func suspendClient(n *nemesis, s *strike) { n.suspend(s, n.sleeper(s), 50*ms) }

// suspendHolder suspends a machine for longer than a lease, just after one of its workers has got a
// lock.
func suspendHolder(n *nemesis, s *strike) {
	c := n.sleeper(s)
	before := n.resource.turnsAt(c.number)
	for begun := time.Now(); n.resource.turnsAt(c.number) == before; time.Sleep(ms) {
		if s.ctx.Err() != nil || time.Since(begun) > 4*n.TTL {
			s.failed(context.DeadlineExceeded)
			return
		}
	}
	n.suspend(s, c, 5*n.TTL/4)
}

func (n *nemesis) suspend(s *strike, c *slot, shortest time.Duration) {
	resume, err := c.suspend()
	if s.failed(err) {
		return
	}
	s.pause(shortest, 5*n.TTL/2)
	resume()
}
