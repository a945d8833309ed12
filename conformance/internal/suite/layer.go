package suite

import (
	"testing"
	"testing/synctest"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/conformance/internal/layercheck"
)

// LayerHarness returns a layer's harness. Its cases run in turn, with one store at a time. Its
// faults hit both clients, which it can't tell apart since a layer need not be comparable.
func LayerHarness(layer backend.Middleware) Harness {
	link := new(layercheck.Link)
	store := link.To(memory.New(nil))
	return Harness{
		Server: "memory",
		Around: func(t *testing.T, run func(*testing.T)) {
			synctest.Test(t, func(t *testing.T) {
				link = new(layercheck.Link)
				store = link.To(memory.New(nil))
				run(t)
			})
		},
		New:  func(testing.TB) backend.Backend { return layer(store) },
		Peer: func(testing.TB, backend.Backend) backend.Backend { return layer(store) },
		Faults: Faults{
			LoseReply:  func(testing.TB, backend.Backend, backend.Lease) func() bool { return link.LoseReply() },
			Disconnect: func(testing.TB, backend.Backend) func() { return link.Disconnect() },
			Deny:       func(testing.TB, backend.Backend) func() { return link.Deny() },
			Pause:      func(testing.TB, backend.Backend) func() { return link.Pause() },
			// These hit the requests and the servers of the backend below, which hides them from a
			// layer.
			NotApplicable: []string{"LoseReplyAfter", "Hold", "Delay", "CutOff", "Minority", "Crash", "Forget", "MoveClock"},
		},
	}
}
