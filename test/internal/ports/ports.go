// Package ports gives the servers of tests their addresses.
package ports

import (
	"testing"

	"github.com/distmutex/distmutex/internal/testing/redistest/network"
)

// Reserve returns an unused loopback address. Until the test ends, neither another test nor an
// outgoing connection can take the address, even while no server listens on it.
func Reserve(t testing.TB) string {
	t.Helper()
	claim, err := network.Reserve()
	if err != nil {
		t.Fatalf("no free port on loopback: %v", err)
	}
	t.Cleanup(func() { claim.Close() })
	return claim.LocalAddr().String()
}
