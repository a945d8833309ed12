package failover_test

import (
	"testing"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/conformance"
	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

func TestConformance(t *testing.T) {
	effort.Long(t, "the suite with every option and client")
	f := redistest.Flavours()[0]
	redistest.NeedsControl(t, f)
	for name, query := range map[string]string{"Quarantine": "?quarantine=true", "Replicas": "?replicas=1"} {
		t.Run(name, func(t *testing.T) {
			s := startServers(t, f, 3)
			attachReplicas(t, s[0], s[1:]...)
			url := urlOf(s[0]) + query
			openAndDeclareNew(t, url)
			conformance.Run(t, conformance.Harness{
				New:   func(t testing.TB) backend.Backend { return mustOpen(t, url) },
				Peer:  func(t testing.TB, _ backend.Backend) backend.Backend { return mustOpen(t, url) },
				Wakes: true,
			})
		})
	}
}
