package quorum

import "time"

// hedgeDelay is the time that a majority may take to grant or release a lease before the
// other nodes are asked as well. So a short lease touches only a majority, and a longer one
// spreads to all nodes, of which a minority can then fail.
const hedgeDelay = 2 * time.Millisecond

// hedge asks the other nodes, once.
type hedge struct {
	timer *time.Timer
	ask   func()
}

// begin asks them after hedgeDelay.
func (h *hedge) begin() { h.timer = time.AfterFunc(hedgeDelay, h.ask) }

// now asks them at once, unless that has happened.
func (h *hedge) now() {
	if h.timer.Stop() {
		h.ask()
	}
}
