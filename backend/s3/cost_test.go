package s3_test

import (
	"context"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/mutex"
)

// The tests in this file check the request counts that doc/stores/s3.md states.

// The prices of S3 Standard in us-east-1, in dollars for a request.
const (
	priceOfGET = 0.0004 / 1000
	priceOfPUT = 0.005 / 1000
)

func newSession(t *testing.T, b backend.Backend, ttl time.Duration) *mutex.Session {
	t.Helper()
	s, err := mutex.NewSession(b, &mutex.Options{TTL: ttl, MaxHold: mutex.Unlimited})
	wantErrorIs(t, err, nil)
	t.Cleanup(func() { s.Close(context.Background()) })
	return s
}

// wantRequestCounts checks the requests since the last count. Pauses are random, so large counts
// may be 3 % off.
func wantRequestCounts(t *testing.T, f *fakeBucket, what string, gets, puts int) {
	t.Helper()
	got := f.takeRequestCounts()
	t.Logf("%s: %v, $%.7f", what, got, float64(got["GET"])*priceOfGET+float64(got["PUT"])*priceOfPUT)
	for kind, want := range map[string]int{"GET": gets, "PUT": puts, "LIST": 0, "DELETE": 0} {
		if math.Abs(float64(got[kind]-want)) > 0.03*float64(want) {
			t.Errorf("%s: got %d of %s, want %d", what, got[kind], kind, want)
		}
	}
}

func TestCostOfShortCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, nothing := newFakeBucket(), func(context.Context) error { return nil }
		f.mustOpen(t, nil)
		wantRequestCounts(t, f, "the first check of a bucket", 1, 4)

		s := newSession(t, newBackend(t, f.client(), nil), 0)
		wantErrorIs(t, s.Mutex("k").Do(t.Context(), nothing), nil)
		wantRequestCounts(t, f, "a cold start, Lock and Unlock", 2, 5)
		wantErrorIs(t, s.Mutex("k").Do(t.Context(), nothing), nil)
		wantRequestCounts(t, f, "Lock and Unlock", 1, 2)

		wantErrorIs(t, s.Mutex("k").Do(t.Context(), func(context.Context) error { time.Sleep(5 * time.Second); return nil }), nil)
		wantRequestCounts(t, f, "a hold of five seconds", 3, 4)

		mustAcquire(t, f.mustOpen(t, nil), "k", "other")
		f.takeRequestCounts()
		wantErrorIs(t, s.Mutex("k").TryLock(t.Context()), backend.ErrHeld)
		wantRequestCounts(t, f, "a refused TryLock", 1, 0)
		wantErrorIs(t, newSession(t, newBackend(t, f.client(), nil), 0).Mutex("k").TryLock(t.Context()), backend.ErrHeld)
		wantRequestCounts(t, f, "a cold start and a refused TryLock", 2, 3)
	})
}

func TestCostOfAnHour(t *testing.T) {
	if testing.Short() {
		t.Skip("not checked with -short: the SDK takes seconds for an hour's requests")
	}
	for _, c := range []struct {
		ttl        time.Duration
		gets, puts int
	}{
		{ttl: 10 * time.Second, gets: 1210, puts: 1210},
		{ttl: time.Minute, gets: 250, puts: 250},
	} {
		synctest.Test(t, func(t *testing.T) {
			f := newFakeBucket()
			s := newSession(t, f.mustOpen(t, nil), c.ttl)
			f.takeRequestCounts()
			wantErrorIs(t, s.Mutex("k").Do(t.Context(), func(context.Context) error { time.Sleep(time.Hour); return nil }), nil)
			wantRequestCounts(t, f, "a hold with a TTL of "+c.ttl.String(), c.gets, c.puts)
		})
	}
	synctest.Test(t, func(t *testing.T) {
		f := newFakeBucket()
		b := f.mustOpen(t, nil)
		wantErrorIs(t, b.Park(t.Context(), mustAcquire(t, b, "k", "other"), time.Hour, backend.Holder{}), nil)
		s := newSession(t, f.mustOpen(t, nil), 0)
		f.takeRequestCounts()
		wantErrorIs(t, s.Mutex("k").Do(t.Context(), func(context.Context) error { return nil }), nil)
		wantRequestCounts(t, f, "a wait", 4656, 211)
	})
}
