package repair_test

import (
	"testing"
	"time"

	"github.com/distmutex/distmutex/internal/repair"
)

func TestShortestRequestedDelayWins(t *testing.T) {
	var r repair.Request
	repair.Ask(t.Context(), time.Millisecond) // this context has no Request
	if got := r.After(); got != 0 {
		t.Errorf("nothing was asked for, but After is %v", got)
	}
	ctx := r.Context(t.Context())
	for _, d := range []time.Duration{time.Minute, time.Second, time.Hour} {
		repair.Ask(ctx, d)
	}
	if got := r.After(); got != time.Second {
		t.Errorf("After is %v; want 1s", got)
	}
}
