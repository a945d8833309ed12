package conformance

import (
	"testing"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/conformance/internal/layercheck"
	"github.com/distmutex/distmutex/conformance/internal/suite"
)

// LayerFault describes a call that works on the memory backend, but not through the layer.
type LayerFault struct {
	Method  string // such as "Wait", or "Receipt" for Release's report of a lost key
	Missing bool   // true if the layer lacks the method, false if its result is wrong
	Detail  string
}

func (f LayerFault) String() string {
	if f.Missing {
		return f.Method + " is missing: " + f.Detail
	}
	return f.Method + " is wrong: " + f.Detail
}

// CheckLayer wraps the memory backend in layer, calls every method through the layer, and returns
// at most one fault for each method. Calls that change a lock are also tested under failures: an
// outage, a lost reply, and a store that denies the call or does not answer. Two instances of the
// layer simulate two processes. The layer has to accept keys that begin with "conformance/". If the
// layer is meant to refuse some keys, pass examples in refused: no call may then get those keys.
//
// Some calls run concurrently, as a session's calls do.
//
// CheckLayer also works outside tests, and takes milliseconds unless the layer pauses or blocks. It
// abandons a call after about half a minute. In a test, use [RunLayer], which checks more.
func CheckLayer(layer backend.Middleware, refused ...string) []LayerFault {
	var faults []LayerFault
	for _, f := range layercheck.Run(layer, refused) {
		faults = append(faults, LayerFault(f))
	}
	return faults
}

// RunLayer is a complete test of a layer. It fails t for each wrong result that [CheckLayer] finds,
// and logs the methods that the layer lacks. If no result is wrong, it calls [Run] on the memory
// backend wrapped in the layer, and injects lost replies and outages below the layer. Run finds the
// mistakes that show only over time or with several callers.
//
// The layer has to accept every key except those in refused. The cases run in testing/synctest
// bubbles, so the layer has to make its channels and timers when it wraps a backend, and leave no
// goroutine behind. If your layer can't, call CheckLayer, and Run with a Harness of your own.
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
		h := suite.LayerHarness(layer)
		h.LayerName = "the layer in " + t.Name()
		suite.Run(t, h)
	}
}
