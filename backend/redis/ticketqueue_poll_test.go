package redis

import (
	"testing"
	"time"
)

func TestWaitersFarBackPollLess(t *testing.T) {
	for _, test := range []struct {
		last              reply
		shortest, longest time.Duration
	}{
		{reply{position: 0, left: time.Hour}, time.Second, 2 * time.Second},
		{reply{position: 400, left: turnLife}, 5 * time.Second, 6 * time.Second}, // not all at the end of a turn
		{reply{position: 1_000_000, left: time.Hour}, 5 * time.Second, queueLife / 6},
	} {
		if got := test.last.pollDelay(); got < test.shortest || got > test.longest {
			t.Errorf("position %d: got %v, want %v to %v", test.last.position, got, test.shortest, test.longest)
		}
	}
}
