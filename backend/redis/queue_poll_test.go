package redis

import (
	"testing"
	"time"
)

func TestOnlyALongOrSlowQueueDelaysAPoll(t *testing.T) {
	for _, test := range []struct {
		position          int
		roundTrip         time.Duration
		shortest, longest time.Duration
	}{
		{1, time.Second, 0, 0},
		{20, time.Millisecond, 0, pollInterval},
		{20, 100 * time.Millisecond, 4 * time.Second, 8 * time.Second},
		{1_000_000, time.Second, 20 * time.Second, 40 * time.Second}, // before the queue expires
	} {
		if got := earliestTurn(test.position, test.roundTrip); got < test.shortest || got > test.longest {
			t.Errorf("%+v: got %v", test, got)
		}
	}
}
