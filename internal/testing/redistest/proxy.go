package redistest

import (
	"testing"

	"github.com/distmutex/distmutex/internal/testing/redistest/network"
)

// Proxy is a faulty network in front of a server.
type Proxy = network.Proxy

// Unused returns an address on loopback at which nobody listens, and reserves it until the test ends.
func Unused(tb testing.TB) string {
	tb.Helper()
	claim, err := network.Reserve()
	if err != nil {
		tb.Fatalf("no free port on loopback: %v", err)
	}
	tb.Cleanup(func() { claim.Close() })
	return claim.LocalAddr().String()
}

// NewProxy puts a proxy in front of the server at target until the test ends.
func NewProxy(tb testing.TB, target string) *Proxy {
	tb.Helper()
	p, err := network.New(target, 1, nil)
	if err != nil {
		tb.Fatalf("listen for a proxy: %v", err)
	}
	tb.Cleanup(p.Close)
	return p
}
