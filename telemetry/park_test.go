package telemetry_test

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
)

// parkingServer is a named server that can park.
type parkingServer struct {
	*fakeServer
	backend.Parker
}

func TestParkIsMeasuredLikeARenewal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, s := newRig(t, nil), newFakeServer("a")
		b := r.tel.Middleware(parkingServer{s, backendtest.Parking{Double: s.Double}})
		held, err := s.Acquire(t.Context(), backend.Lease{Key: "k", Owner: "secret", TTL: time.Second})
		if err != nil {
			t.Fatal(err)
		}
		if err := backend.Resolve(b).Park(t.Context(), held, time.Hour, backend.Holder{}); err != nil {
			t.Fatal(err)
		}
		r.wantSpans("park attempt: 0s, ok, token 1, node a")
		r.wantMetrics(`node.duration{node=a,operation=park,outcome=ok} 1: 0s`)
	})
}

// If Park is unsupported, the caller renews the lease instead. So the span and the metrics must
// show no failure.
func TestAnUnsupportedParkIsNoFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil)
		held := backend.Lease{Key: "k", Owner: "secret", TTL: time.Second, Token: 1}
		err := backend.Resolve(r.tel.Middleware(newFakeServer("a"))).Park(t.Context(), held, time.Hour, backend.Holder{})
		if !errors.Is(err, errors.ErrUnsupported) {
			t.Fatalf("got %v, want errors.ErrUnsupported", err)
		}
		r.wantSpans("park attempt: 0s, unsupported, token 1, node a")
		r.wantMetrics()
	})
}
