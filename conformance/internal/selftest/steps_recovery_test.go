package selftest_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/conformance/internal/suite"
)

// wary sends no renewal for a while after one has failed, as a quorum that has set a node aside.
type wary struct {
	*conn
	pause time.Duration
	until time.Time
}

func (w *wary) Renew(ctx context.Context, held backend.Lease) error {
	if time.Now().Before(w.until) {
		return backend.ErrUnavailable
	}
	err := w.conn.Renew(ctx, held)
	if errors.Is(err, backend.ErrUnavailable) {
		w.until = time.Now().Add(w.pause)
	}
	return err
}

func TestRenewalsMayResumeAMomentAfterAFault(t *testing.T) {
	for pause, fails := range map[time.Duration]bool{time.Second: false, 10 * time.Second: true} {
		h := simulated(defect{client: func(c *conn) backend.Backend { return &wary{conn: c, pause: pause} }})
		if r := record(t, h, "lost/unavailable"); r.failed != fails || r.skipped {
			t.Errorf("with a pause of %v, the case failed: %v\n%s", pause, r.failed, r)
		}
	}
}

// rationed keeps a slot for each Acquire with an unknown outcome, until its owner asks again or releases.
func rationed(slots int) backend.Middleware {
	return func(b backend.Backend) backend.Backend {
		return &rationedClient{Backend: b, slots: slots, open: make(map[string]bool)}
	}
}

// rationedClient serves one call at a time.
type rationedClient struct {
	backend.Backend
	slots int
	open  map[string]bool
}

func (r *rationedClient) Acquire(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	delete(r.open, want.Owner)
	if len(r.open) == r.slots {
		return backend.Lease{}, backend.ErrUnavailable
	}
	got, err := r.Backend.Acquire(ctx, want)
	if err != nil && !backend.IsDefinite(err) {
		r.open[want.Owner] = true
	}
	return got, err
}

func (r *rationedClient) Release(ctx context.Context, held backend.Lease) error {
	delete(r.open, held.Owner)
	return r.Backend.Release(ctx, held)
}

func TestAClientMayRelyOnTheReleaseOfFailedAttempts(t *testing.T) {
	for name, layer := range map[string]backend.Middleware{
		"in the outage": rationed(10),
		"after it too": func(b backend.Backend) backend.Backend {
			return rationed(10)(breaker(backend.OpAcquire, 5, time.Minute)(b))
		},
	} {
		if r := record(t, suite.LayerHarness(layer), "disconnect/recovers"); r.failed || r.skipped {
			t.Errorf("with attempts that fail %s, the case did not hold\n%s", name, r)
		}
	}
}
