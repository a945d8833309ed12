package s3_test

import (
	"context"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	awss3 "github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/s3"
	"github.com/distmutex/distmutex/conformance"
	"github.com/distmutex/distmutex/conformance/faultnet"
	"github.com/distmutex/distmutex/internal/testing/storereport"
	"github.com/distmutex/distmutex/test/internal/s3test"
)

func TestConformance(t *testing.T) {
	server := s3test.MinIO(t)
	var offset atomic.Int64
	var anonymous atomic.Bool
	h := faultnet.Harness(func(t testing.TB, link *faultnet.Link) backend.Backend {
		client := server.Client(t, func(o *awss3.Options) {
			o.BaseEndpoint = new("http://" + link.Proxy(server.Addr))
			o.HTTPClient = shiftedClockClient{unsignedClient{o.HTTPClient, &anonymous}, &offset}
			o.DisableClockSkewCorrection = true // MinIO checks signatures by its real clock
		})
		// Set Skew to almost zero: the server is a single machine, so there is no clock skew. A
		// larger Skew would only make the cases slower.
		o := &s3.Options{Timeout: 10 * time.Second, Skew: time.Nanosecond}
		// Give the list cases their own prefix. List may read every object under its prefix, and
		// the other cases leave many objects behind.
		if strings.Contains(t.Name(), "/list") {
			o.Prefix = "lists"
		}
		b := openBackend(t, client, o)
		must(t, b.Check(context.Background()))
		return b
	})
	h.Server, h.Late = server.Version, 2*time.Second
	h.Faults.Crash = func(t testing.TB, _ backend.Backend) func() {
		server.Kill()
		return func() { server.Restart(t) }
	}
	h.Faults.Forget = func(t testing.TB, _ backend.Backend) { deleteAll(t, server.Client(t), s3test.Bucket) }
	h.Faults.MoveClock = func(t testing.TB, _ backend.Backend, by time.Duration) {
		offset.Add(int64(by))
		t.Cleanup(func() { offset.Store(0) })
	}
	h.Faults.Deny = func(testing.TB, backend.Backend) func() {
		anonymous.Store(true)
		return func() { anonymous.Store(false) }
	}
	h.Faults.NotApplicable = []string{"Minority"}
	h.Dir = storereport.Dir(t, "minio")
	conformance.Run(t, h)
}

func BenchmarkMinIO(b *testing.B) {
	server := s3test.MinIO(b)
	client := func(t testing.TB) backend.Backend {
		locks := openBackend(t, server.Client(t), nil)
		must(t, locks.Check(context.Background()))
		return locks
	}
	conformance.Benchmark(b, conformance.Harness{New: client, Peer: func(t testing.TB, _ backend.Backend) backend.Backend { return client(t) }})
}

// shiftedClockClient adds an offset to the Date of each reply, which is all that the backend knows
// of the server's clock.
type shiftedClockClient struct {
	awss3.HTTPClient
	offset *atomic.Int64
}

func (c shiftedClockClient) Do(req *http.Request) (*http.Response, error) {
	resp, err := c.HTTPClient.Do(req)
	if err != nil {
		return nil, err
	}
	if date, err := http.ParseTime(resp.Header.Get("Date")); err == nil {
		resp.Header.Set("Date", date.Add(time.Duration(c.offset.Load())).Format(http.TimeFormat))
	}
	return resp, nil
}

// unsignedClient removes the signature of each request while enabled is true.
type unsignedClient struct {
	awss3.HTTPClient
	enabled *atomic.Bool
}

func (c unsignedClient) Do(req *http.Request) (*http.Response, error) {
	if c.enabled.Load() {
		req.Header.Del("Authorization")
	}
	return c.HTTPClient.Do(req)
}
