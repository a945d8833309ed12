package manual_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/fencing"
	"github.com/distmutex/distmutex/mutex"
	"github.com/distmutex/distmutex/retry"
	"github.com/distmutex/distmutex/telemetry"
)

func withEveryLayer(ctx context.Context, b backend.Backend, tokens fencing.Source, use func(*mutex.Session)) error {
	tel, err := telemetry.New(nil) // uses OpenTelemetry's global providers
	if err != nil {
		return err
	}
	s, err := mutex.NewSession(backend.Wrap(b,
		retry.Middleware(retry.Limit(retry.FullJitter(20*time.Millisecond, time.Second), 3)),
		tel.Middleware,
		fencing.Middleware(tokens), // only if b has no tokens of its own
	), nil)
	if err != nil {
		return err
	}
	defer s.Close(ctx)
	use(s)
	return nil
}

func withRetries(b backend.Backend) backend.Backend {
	b = backend.Wrap(b, retry.Middleware(retry.Limit(retry.FullJitter(20*time.Millisecond, time.Second), 3)))
	return b
}

// failingSource fails while its count of failures is positive.
type failingSource struct {
	fencing.Counter
	failures atomic.Int64
}

func (s *failingSource) Next(ctx context.Context, key string, floor fencing.Token) (fencing.Token, error) {
	if s.failures.Add(-1) >= 0 {
		return 0, errors.New("the source is down")
	}
	return s.Counter.Next(ctx, key, floor)
}

func TestFencingLayerNeedsItsSourceAndDisablesRevoke(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx := t.Context()
		source := new(failingSource)
		b := memory.New(&memory.Options{After: 1000})
		err := withEveryLayer(ctx, b, source, func(s *mutex.Session) {
			source.failures.Store(3)
			h, err := s.Mutex("report").Hold(ctx)
			if err != nil {
				t.Fatalf("the retry layer did not outlast three failures of the source: %v", err)
			}
			if h.Token() != 1 {
				t.Errorf("the token is %d, want the source's first", h.Token())
			}
			if err := s.Revoke(ctx, "report", h.Token()); !errors.Is(err, errors.ErrUnsupported) {
				t.Errorf("Revoke: got %v, want ErrUnsupported", err)
			}
			h.Unlock(ctx)

			source.failures.Store(1000)
			if err := s.Mutex("invoice").TryLock(ctx); err == nil {
				t.Error("TryLock succeeded while the source was down")
			}
		})
		if err != nil {
			t.Fatal(err)
		}
	})
}

// In an outage, TryLock and Unlock must take about as long as the manual states for each retry
// policy. Time is virtual, so only the retry delays count. With -v, the test prints its
// measurements.
func TestRetryTimesInAnOutageMatchTheManual(t *testing.T) {
	const runs = 100
	page := readPages(t)["doc/dev/parts/contract.md"]
	for policy, layer := range map[string]backend.Middleware{
		"no retry layer":                   func(b backend.Backend) backend.Backend { return b },
		"`Limit(FullJitter(20ms, 1s), 3)`": withRetries,
		"`FullJitter(20ms, 1s)`":           retry.Middleware(retry.FullJitter(20*time.Millisecond, time.Second)),
	} {
		var statedTryLock, statedUnlock float64
		_, row, _ := strings.Cut(page, "\n| "+policy+" | ")
		if _, err := fmt.Sscanf(row, "%g s | %g s |", &statedTryLock, &statedUnlock); err != nil {
			t.Fatalf("the page has no row for %s: %v", policy, err)
		}
		var meanTryLock, meanUnlock float64
		for range runs {
			synctest.Test(t, func(t *testing.T) {
				tryLock, unlock := timeInAnOutage(t, layer)
				meanTryLock += tryLock.Seconds() / runs
				meanUnlock += unlock.Seconds() / runs
			})
		}
		t.Logf("%s: TryLock takes %.2f s, Unlock %.2f s", policy, meanTryLock, meanUnlock)
		if math.Abs(meanTryLock/statedTryLock-1) > 1.0/3 || math.Abs(meanUnlock/statedUnlock-1) > 1.0/3 {
			t.Errorf("%s: the page says %g s and %g s", policy, statedTryLock, statedUnlock)
		}
	}
}

// timeInAnOutage returns how long the calls take if the store fails every request at once.
func timeInAnOutage(t *testing.T, layer backend.Middleware) (tryLock, unlock time.Duration) {
	ctx := t.Context()
	var down atomic.Bool
	outage := backend.NewLayer(backend.Hooks{Around: func(ctx context.Context, c backend.Call) (backend.Reply, error) {
		if down.Load() {
			return backend.Reply{}, backend.ErrUnavailable
		}
		return c.Next(ctx)
	}})
	s, err := mutex.NewSession(backend.Wrap(memory.New(nil), layer, outage), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close(ctx)
	if err := s.Mutex("held").Lock(ctx); err != nil {
		t.Fatal(err)
	}
	down.Store(true)
	defer down.Store(false)
	timed := func(call func(context.Context) error) time.Duration {
		begin := time.Now()
		if err := call(ctx); err == nil {
			t.Error("a call succeeded in an outage")
		}
		return time.Since(begin)
	}
	unlock = timed(s.Mutex("held").Unlock)
	return timed(s.Mutex("free").TryLock), unlock
}
