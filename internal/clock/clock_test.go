package clock

import (
	"testing"
	"time"
)

func TestSuspensionIsReadOnlyAfterWallClockJump(t *testing.T) {
	var slept time.Duration
	asked := 0
	m := &Clock{readSuspended: func(time.Duration) time.Duration {
		asked++
		return slept
	}}
	for _, c := range []struct {
		ahead, slept, want time.Duration
		asked              int
	}{
		{ahead: 0, slept: 5, want: 5, asked: 1},
		{ahead: minSuspension - 1, slept: 7, want: 5, asked: 1}, // the change is too small to count
		{ahead: time.Hour, slept: time.Hour, want: time.Hour, asked: 2},
		{ahead: time.Hour + minSuspension - 1, slept: 0, want: time.Hour, asked: 2},
		{ahead: 0, slept: time.Hour, want: time.Hour, asked: 3}, // only the wall clock was set
		{ahead: minSuspension / 2, slept: 0, want: time.Hour, asked: 3},
		{ahead: minSuspension, slept: 2 * time.Hour, want: 2 * time.Hour, asked: 4},
	} {
		slept = c.slept
		if got := m.suspendedFor(c.ahead); got != c.want || asked != c.asked {
			t.Errorf("%v ahead, %v slept: got %v, asked %d times; want %v, %d", c.ahead, c.slept, got, asked, c.want, c.asked)
		}
	}
}
