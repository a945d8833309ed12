package main

import "time"

// clockAhead sets the nodes' clocks ahead, waits for longer than any lease lasts, and then sets the
// clocks back. A shorter jump might go unnoticed. Setting the clocks back prolongs the nodes'
// existing locks by the size of the jump.
func clockAhead(n *nemesis, s *injection) {
	by := n.TTL + time.Duration(s.rng.Int64N(int64(5*n.TTL)))
	if n.Mode == modeBeyondGuarantees && n.Nodes > 1 && s.rng.IntN(2) == 0 {
		by = time.Hour
	}
	n.setClocks(s, by)
	s.pause(n.quarantineTime(), n.quarantineTime()+n.TTL)
	n.setClocks(s, 0)
}

func clockBack(n *nemesis, s *injection) {
	n.setClocks(s, -n.TTL/10-time.Duration(s.rng.Int64N(int64(5*n.TTL))))
	s.pause(50*ms, 2*n.TTL)
	n.setClocks(s, 0)
}

// driftClocks returns a fault that makes clocks run too fast and then too slow, or the other way
// round. share is the rate of the drift, as a fraction of the elapsed time.
func driftClocks(share float64) func(*nemesis, *injection) {
	return func(n *nemesis, s *injection) {
		rate := share
		if s.rng.IntN(2) == 0 {
			rate = -share
		}
		half := 1250*ms + time.Duration(s.rng.Int64N(int64(5*time.Second)))
		began := time.Now()
		for t := time.Duration(0); t < 2*half; t = time.Since(began) {
			n.setClocks(s, time.Duration(rate*float64(min(t, 2*half-t))))
			time.Sleep(time.Duration(float64(ms) / share))
		}
		n.setClocks(s, 0)
	}
}

// stopClocks stops clocks, by setting them back every few milliseconds. Afterwards it corrects them
// in one step.
func stopClocks(n *nemesis, s *injection) {
	length := 50*ms + time.Duration(s.rng.Int64N(int64(3*n.TTL)))
	began := time.Now()
	for t := time.Duration(0); t < length; t = time.Since(began) {
		n.setClocks(s, -t)
		time.Sleep(3 * ms)
	}
	n.setClocks(s, 0)
}

func (n *nemesis) setClocks(s *injection, ahead time.Duration) {
	for _, node := range s.Nodes {
		n.host(node).SetClock(ahead)
	}
}
