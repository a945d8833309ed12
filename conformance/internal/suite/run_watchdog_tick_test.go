package suite

import (
	"testing"

	"github.com/distmutex/distmutex/backend"
)

func TestWatchdogTellsASlowCaseFromOneThatHangs(t *testing.T) {
	const limit = 10
	h := Harness{hangLimit: limit * watchdogTick}
	running := &trial{referee: new(referee)}
	var w watchdog
	w.setTrial(running)
	callSlowly := func() {
		for range 2 * limit {
			call := running.history.Begin("client", "release", backend.Lease{})
			w.tick()
			running.history.End(t.Context(), call, backend.Lease{}, nil)
		}
	}

	callSlowly()
	if why := w.abandonReason(t, h); why != "" {
		t.Errorf("a case whose calls return was abandoned: %s", why)
	}

	running.history.Begin("peer", "acquire", backend.Lease{})
	callSlowly()
	if w.abandonReason(t, h) == "" {
		t.Error("a call that hangs beside others was not noticed")
	}
}
