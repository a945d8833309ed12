// Package suite_test has the code of doc/conformance.md that needs no server.
package suite_test

import (
	"testing"
	"testing/synctest"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/conformance"
)

func TestConformance(t *testing.T) {
	conformance.Run(t, conformance.Harness{
		New:    func(testing.TB) backend.Backend { return memory.New(nil) }, // your backend here
		Around: synctest.Test,                                               // only for a store in memory
	})
}

func TestTwoClients(t *testing.T) {
	var store backend.Backend
	h := conformance.Harness{
		New: func(testing.TB) backend.Backend { return backend.Wrap(store, backend.Prefix("app/")) },
		Around: func(t *testing.T, run func(*testing.T)) {
			synctest.Test(t, func(t *testing.T) {
				store = memory.New(nil)
				run(t)
			})
		},
	}
	h.Peer = func(t testing.TB, _ backend.Backend) backend.Backend { return h.New(t) }
	conformance.Run(t, h)
}
