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

// CheckLayer makes every call through a layer over the memory backend, and returns at most one
// fault for each method. It repeats the calls that change a lock during an outage, with a lost
// reply, and with a store that denies them or does not answer. Two instances of the layer stand for
// two processes. The layer has to accept keys that begin with "conformance/". If it is meant to
// refuse keys, pass some as refused: no call may then get them.
//
// Some calls overlap, as those of a session do.
//
// It needs no test, and takes milliseconds unless the layer pauses or blocks. It abandons a call
// that has not returned after about half a minute. In a test call [RunLayer], which checks more.
func CheckLayer(layer backend.Middleware, refused ...string) []LayerFault {
	var faults []LayerFault
	for _, f := range layercheck.Run(layer, refused) {
		faults = append(faults, LayerFault(f))
	}
	return faults
}

// RunLayer is the whole test of a layer. It fails t for each wrong call that [CheckLayer] finds,
// and logs the calls that the layer does not offer. If none is wrong, it passes the layer over the
// memory backend to [Run], with lost replies and outages below it. That finds the mistakes that
// take time or several callers to show.
//
// The layer has to accept every key except the refused ones. The cases run in bubbles of
// testing/synctest, so the layer has to make its channels and timers when it wraps a backend, and
// leave no goroutine behind. For any other layer, call CheckLayer, and Run with a Harness of your
// own.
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
		suite.Run(t, suite.LayerHarness(layer))
	}
}
