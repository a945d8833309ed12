package main

import (
	"context"
	"errors"
	"time"
)

// isSuspendable reports whether a client runs on its own simulated machine, which can be suspended.
// Most clients don't, because reading the clock is much slower on such a machine.
func isSuspendable(number int) bool { return number%5 == 1 }

// suspendableClients are the clients that can be suspended.
func (w *world) suspendableClients() (all []*clientSlot) {
	for _, s := range w.clients {
		if s.config.Sleeps {
			all = append(all, s)
		}
	}
	return all
}

// startClients starts all clients. If suspension is unavailable, they run without it.
func (w *world) startClients() {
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
func (s *clientSlot) suspend() (resume func(), err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	m := s.machine
	if m == nil {
		return nil, errors.New("it could not be started again")
	}
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		m.Resume() // ignore the error: the process may have been killed meanwhile
	}, m.Suspend()
}

// pickSuspendable picks a client that can be suspended, and records it in s.
func (n *nemesis) pickSuspendable(s *injection) *clientSlot {
	able := n.suspendableClients()
	c := able[s.rng.IntN(len(able))]
	s.Client = c.number
	return c
}

// suspendClient suspends a random client's machine, even if another fault is affecting that client.
func suspendClient(n *nemesis, s *injection) { n.suspend(s, n.pickSuspendable(s), 50*ms) }

// suspendHolder suspends a machine for longer than a lease, just after one of its workers has got a
// lock.
func suspendHolder(n *nemesis, s *injection) {
	c := n.pickSuspendable(s)
	before := n.resource.holdCountOfClient(c.number)
	for begun := time.Now(); n.resource.holdCountOfClient(c.number) == before; time.Sleep(ms) {
		if s.ctx.Err() != nil || time.Since(begun) > 4*n.TTL {
			s.failed(context.DeadlineExceeded)
			return
		}
	}
	n.suspend(s, c, 5*n.TTL/4)
}

func (n *nemesis) suspend(s *injection, c *clientSlot, shortest time.Duration) {
	resume, err := c.suspend()
	if s.failed(err) {
		return
	}
	s.pause(shortest, 5*n.TTL/2)
	resume()
}
