package faultnet_test

import (
	"testing"

	"github.com/distmutex/distmutex/conformance"
	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// The example's harness runs on a real Redis server, which must pass under every network fault.
func TestConformanceOfRedis(t *testing.T) {
	effort.Long(t, "the suite through faultnet on Redis")
	flavour := redistest.Flavours()[0]
	if flavour == redistest.Miniredis {
		t.Skip("not checked: there is no real Redis server")
	}
	conformance.Run(t, harness(redistest.StartNew(t, flavour).Addr))
}
