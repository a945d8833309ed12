package server

import (
	"testing"
	"time"
)

func TestWaitersFarBackPollLess(t *testing.T) {
	for _, test := range []struct {
		last              Reply
		shortest, longest time.Duration
	}{
		{Reply{Position: 0, Left: time.Hour}, time.Second, 2 * time.Second},
		// A waiter far back does not poll as soon as the current turn ends. Otherwise all waiters
		// would poll at that moment.
		{Reply{Position: 400, Left: time.Second}, 5 * time.Second, 6 * time.Second},
		{Reply{Position: 1_000_000, Left: time.Hour}, 5 * time.Second, 10 * time.Second},
	} {
		if got := test.last.pollDelay(); got < test.shortest || got > test.longest {
			t.Errorf("position %d: got %v, want %v to %v", test.last.Position, got, test.shortest, test.longest)
		}
	}
}
