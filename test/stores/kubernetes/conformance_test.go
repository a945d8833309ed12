package kubernetes_test

import (
	"context"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"k8s.io/client-go/rest"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/kubernetes"
	"github.com/distmutex/distmutex/conformance"
	"github.com/distmutex/distmutex/conformance/faultnet"
	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/internal/testing/storereport"
)

// testConformance runs the suite as a service account that has only the shipped Role.
func testConformance(t *testing.T, c testCluster) {
	var ahead atomic.Int64
	var anonymous atomic.Bool
	// The list cases get their own namespace. List reads every Lease in a namespace, and the other
	// cases leave many Leases behind.
	lists := c.NewNamespace(t, "lists")
	h := faultnet.Harness(func(t testing.TB, link *faultnet.Link) backend.Backend {
		namespace := c.Namespace
		if strings.Contains(t.Name(), "/list") {
			namespace = lists
		}
		config := rest.CopyConfig(namespace.Config)
		config.Dial = link.DialContext
		config.Wrap(shiftDateHeader(&ahead))
		config.Wrap(dropAuthHeader(&anonymous))
		b := openBackend(t, config, namespace.Name, kubernetes.Options{Timeout: 10 * time.Second})
		eventually(t, "the API server answers", func() bool { return b.Check(context.Background()) == nil })
		return b
	})
	h.Faults.Crash = func(t testing.TB, _ backend.Backend) func() {
		c.Etcd.Kill()
		return func() { c.Etcd.Restart(t) }
	}
	h.Faults.Forget = func(t testing.TB, _ backend.Backend) { c.deleteAllLeases(t) }
	h.Faults.MoveClock = func(_ testing.TB, _ backend.Backend, by time.Duration) { ahead.Add(int64(by)) }
	// This case is slow, because the backend treats a sudden denial as temporary for 30 s.
	if effort.IsLong() {
		h.Faults.Deny = func(testing.TB, backend.Backend) func() {
			anonymous.Store(true)
			return func() { anonymous.Store(false) }
		}
	}
	h.Faults.NotApplicable = []string{"Minority"}
	h.Server, h.Wakes = c.Version, true
	// Late is one second for the resolution of the Date header, plus one second for Skew.
	h.Term, h.Late = time.Second, 2*time.Second
	h.Dir = storereport.Dir(t, "kubernetes")
	conformance.Run(t, h)
}

// shiftDateHeader shifts the Date header of replies. A Go server's clock can't be set from outside,
// and that header is all that the backend sees of the server's clock.
func shiftDateHeader(ahead *atomic.Int64) func(http.RoundTripper) http.RoundTripper {
	return func(next http.RoundTripper) http.RoundTripper {
		return roundTripper(func(r *http.Request) (*http.Response, error) {
			reply, err := next.RoundTrip(r)
			if err != nil {
				return nil, err
			}
			date, err := http.ParseTime(reply.Header.Get("Date"))
			if err != nil {
				reply.Body.Close()
				return nil, err
			}
			reply.Header.Set("Date", date.Add(time.Duration(ahead.Load())).Format(http.TimeFormat))
			return reply, nil
		})
	}
}

// dropAuthHeader returns middleware that removes each request's Authorization header while on is
// true.
func dropAuthHeader(on *atomic.Bool) func(http.RoundTripper) http.RoundTripper {
	return func(next http.RoundTripper) http.RoundTripper {
		return roundTripper(func(r *http.Request) (*http.Response, error) {
			if on.Load() {
				r = r.Clone(r.Context())
				r.Header.Del("Authorization")
			}
			return next.RoundTrip(r)
		})
	}
}

type roundTripper func(*http.Request) (*http.Response, error)

func (f roundTripper) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }
