// Package ports gives the servers of tests their addresses.
package ports

import (
	"testing"

	"github.com/distmutex/distmutex/internal/testing/redistest/network"
)

// Reserve returns an unused address on loopback. Until the test ends, no other test gets it and no
// outgoing connection takes it, even while its server is down.
func Reserve(t testing.TB) string {
	t.Helper()
	claim, err := network.Reserve()
	if err != nil {
		t.Fatalf("no free port on loopback: %v", err)
	}
	t.Cleanup(func() { claim.Close() })
	return claim.LocalAddr().String()
}
