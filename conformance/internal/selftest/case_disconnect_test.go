package selftest_test

import (
	"strings"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/conformance/internal/suite"
)

func TestLeaseThatEndsWithItsSessionFails(t *testing.T) {
	for name, edit := range map[string]func(*suite.Harness){
		"with NoExpiry":                       func(h *suite.Harness) { h.NoExpiry = true },
		"with a fault that hits both clients": shareConnection,
	} {
		h := editedHarness(simHarness(simDefect{session: 4 * time.Second}), edit)
		if r := recordCase(t, h, "disconnect/holds"); !r.failed || !strings.Contains(r.String(), "session at the server") {
			t.Errorf("%s: want a failure that names the session\n%s", name, r)
		}
	}
}

func TestDisconnectOfBothClientsIsNoFailure(t *testing.T) {
	h := editedHarness(simHarness(simDefect{}), shareConnection)
	if r := recordCase(t, h, "disconnect/holds"); r.failed || r.skipped {
		t.Errorf("want the case to pass\n%s", r)
	}

	h.Faults.Disconnect = func(_ testing.TB, b backend.Backend) func() {
		reconnect := connOf(b).Disconnect()
		return func() { time.AfterFunc(30*time.Second, reconnect) }
	}
	if r := recordCase(t, h, "disconnect/holds"); r.failed || !r.skipped {
		t.Errorf("with clients that reconnect late, want the case not checked\n%s", r)
	}
}

func TestDisconnectedHolderIsNotCheckedWithoutAPeer(t *testing.T) {
	h := simHarness(simDefect{})
	h.Peer = nil
	if r := recordCase(t, h, "disconnect/holds"); r.String() != "not checked: set Harness.Peer" {
		t.Errorf("want the case to ask for a peer\n%s", r)
	}
}

// shareConnection makes the peer use the connection of the first client.
func shareConnection(h *suite.Harness) {
	h.Peer = func(_ testing.TB, b backend.Backend) backend.Backend { return identityLayer{b} }
}
