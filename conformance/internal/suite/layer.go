package suite

import (
	"testing"
	"testing/synctest"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/conformance/internal/layercheck"
)

// LayerHarness returns a harness that tests a layer over the memory backend, one case at a time.
// Its faults affect both clients, since a layer's values need not be comparable.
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
			// These faults occur inside the wrapped backend, where a layer can't see them.
			NotApplicable: []string{"LoseReplyAfter", "Hold", "Delay", "CutOff", "Minority", "Crash", "Forget", "MoveClock"},
		},
	}
}
