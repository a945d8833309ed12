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

// The tests of this file count the figures of doc/stores/s3.md.

// The prices of S3 Standard in us-east-1, in dollars for a request.
const (
	priceOfGET = 0.0004 / 1000
	priceOfPUT = 0.005 / 1000
)

func session(t *testing.T, b backend.Backend, ttl time.Duration) *mutex.Session {
	t.Helper()
	s, err := mutex.NewSession(b, &mutex.Options{TTL: ttl, MaxHold: mutex.Unlimited})
	is(t, err, nil)
	t.Cleanup(func() { s.Close(context.Background()) })
	return s
}

// costs checks the requests since the last count. Pauses are random, so large counts may be 3 % off.
func costs(t *testing.T, f *fake, what string, gets, puts int) {
	t.Helper()
	got := f.count()
	t.Logf("%s: %v, $%.7f", what, got, float64(got["GET"])*priceOfGET+float64(got["PUT"])*priceOfPUT)
	for kind, want := range map[string]int{"GET": gets, "PUT": puts, "LIST": 0, "DELETE": 0} {
		if math.Abs(float64(got[kind]-want)) > 0.03*float64(want) {
			t.Errorf("%s: got %d of %s, want %d", what, got[kind], kind, want)
		}
	}
}

func TestCostOfShortCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, nothing := newFake(), func(context.Context) error { return nil }
		f.open(t, nil)
		costs(t, f, "the first probe of a bucket", 1, 4)

		s := session(t, newBackend(t, f.client(), nil), 0)
		is(t, s.Mutex("k").Do(t.Context(), nothing), nil)
		costs(t, f, "a cold start, Lock and Unlock", 2, 5)
		is(t, s.Mutex("k").Do(t.Context(), nothing), nil)
		costs(t, f, "Lock and Unlock", 1, 2)

		is(t, s.Mutex("k").Do(t.Context(), func(context.Context) error { time.Sleep(5 * time.Second); return nil }), nil)
		costs(t, f, "a hold of five seconds", 3, 4)

		acquire(t, f.open(t, nil), "k", "other")
		f.count()
		is(t, s.Mutex("k").TryLock(t.Context()), backend.ErrHeld)
		costs(t, f, "a refused TryLock", 1, 0)
		is(t, session(t, newBackend(t, f.client(), nil), 0).Mutex("k").TryLock(t.Context()), backend.ErrHeld)
		costs(t, f, "a cold start and a refused TryLock", 2, 3)
	})
}

func TestCostOfAnHour(t *testing.T) {
	if testing.Short() {
		t.Skip("not checked with -short: the SDK takes seconds for an hour's requests")
	}
	for _, c := range []struct {
		ttl        time.Duration
		gets, puts int
	}{{10 * time.Second, 1210, 1210}, {time.Minute, 250, 250}} {
		synctest.Test(t, func(t *testing.T) {
			f := newFake()
			s := session(t, f.open(t, nil), c.ttl)
			f.count()
			is(t, s.Mutex("k").Do(t.Context(), func(context.Context) error { time.Sleep(time.Hour); return nil }), nil)
			costs(t, f, "a hold with a TTL of "+c.ttl.String(), c.gets, c.puts)
		})
	}
	synctest.Test(t, func(t *testing.T) {
		f := newFake()
		b := f.open(t, nil)
		is(t, b.Park(t.Context(), acquire(t, b, "k", "other"), time.Hour, backend.Holder{}), nil)
		s := session(t, f.open(t, nil), 0)
		f.count()
		is(t, s.Mutex("k").Do(t.Context(), func(context.Context) error { return nil }), nil)
		costs(t, f, "a wait", 4656, 211)
	})
}
