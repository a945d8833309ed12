package conformance

import (
	"testing"
	"testing/synctest"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
)

// RunLayer is the whole test of a layer. It fails t for each wrong call that [CheckLayer] finds, and
// logs the calls that the layer does not offer. If none is wrong, it passes the layer over the memory
// backend to [Run], with lost replies and outages below it. That finds the mistakes that take time
// or several callers to show.
//
// The layer has to accept every key except the refused ones. The cases run in bubbles of
// testing/synctest, so the layer has to make its channels and timers when it wraps a backend, and
// leave no goroutine behind. For any other layer, call CheckLayer, and Run with a Harness of your own.
func RunLayer(t *testing.T, layer backend.Middleware, refused ...string) {
	t.Helper()
	wrong := false
	for _, f := range CheckLayer(layer, refused...) {
		if f.Missing {
			t.Log(f)
			continue
		}
		t.Error(f)
		wrong = true
	}
	if !wrong {
		Run(t, layerHarness(layer))
	}
}

// layerHarness has one store at a time, since its cases run one after the other. Its faults hit both
// clients: a layer need not be comparable, so it can't tell them apart.
func layerHarness(layer backend.Middleware) Harness {
	link := new(layerLink)
	store := link.to(memory.New(nil))
	return Harness{
		Server: "memory",
		Around: func(t *testing.T, run func(*testing.T)) {
			synctest.Test(t, func(t *testing.T) {
				link = new(layerLink)
				store = link.to(memory.New(nil))
				run(t)
			})
		},
		New:  func(testing.TB) backend.Backend { return layer(store) },
		Peer: func(testing.TB, backend.Backend) backend.Backend { return layer(store) },
		Faults: Faults{
			LoseReply: func(testing.TB, backend.Backend, backend.Lease) func() bool {
				lose, lost := lostReply()
				link.divert(lose)
				return lost
			},
			Disconnect: func(testing.TB, backend.Backend) func() { return link.divert(failing(errLinkDown)) },
			Deny:       func(testing.TB, backend.Backend) func() { return link.divert(failing(errDenied)) },
			Pause: func(testing.TB, backend.Backend) func() {
				over := make(chan struct{})
				restore := link.divert(silence(over, func() {}))
				return func() {
					restore()
					close(over)
				}
			},
			// These hit the requests and the servers of the backend below, which hides them from a layer.
			NotApplicable: []string{"LoseReplyAfter", "Hold", "Delay", "CutOff", "Minority", "Crash", "Forget", "MoveClock"},
		},
	}
}
