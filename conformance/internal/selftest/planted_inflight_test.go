package selftest_test

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/conformance/internal/suite"
)

func hookLayer(f func(context.Context, backend.Call) (backend.Reply, error)) backend.Middleware {
	return backend.NewLayer(backend.Hooks{Around: f})
}

// deadlineOnly returns a context that ignores cancellation. It ends at ctx's deadline or in 1 s.
func deadlineOnly(ctx context.Context) (context.Context, context.CancelFunc) {
	limit := time.Second
	if deadline, ok := ctx.Deadline(); ok {
		limit = min(limit, time.Until(deadline))
	}
	return context.WithTimeout(context.WithoutCancel(ctx), limit)
}

func ignoresCancel(op backend.Op) backend.Middleware {
	return hookLayer(func(ctx context.Context, c backend.Call) (backend.Reply, error) {
		if c.Op != op {
			return c.Next(ctx)
		}
		deaf, cancel := deadlineOnly(ctx)
		defer cancel()
		reply, err := c.Next(deaf)
		return reply, backend.WrapError(ctx, string(op), c.Keys()[0], "", err)
	})
}

// reusesConnection plants a bug: after the given error, the next Acquire reads a stale reply.
func reusesConnection(cause error) *simDefect {
	return clientDefect(func(c *faultyClient) {
		unread := false
		c.OnAcquire(func(ctx context.Context, want backend.Lease) (backend.Lease, error) {
			got, err := c.Link.Acquire(ctx, want)
			if unread {
				unread = false
				return want, nil
			}
			unread = errors.Is(err, cause)
			return got, err
		})
	})
}

var inFlightFaults = []plantedFault{
	{fault: "a Renew that watches only its deadline", id: "late/cancel", defect: &simDefect{client: func(c *simConn) backend.Backend {
		return ignoresCancel(backend.OpRenew)(c)
	}}},
	{fault: "an Acquire that watches only its deadline", id: "pause/cancel", layer: ignoresCancel(backend.OpAcquire)},
	{fault: "a Park that watches only its deadline", id: "pause/cancel", layer: ignoresCancel(backend.OpPark)},
	{fault: "a List that watches only its deadline", id: "pause/cancel", layer: ignoresCancel(backend.OpList)},
	{fault: "a cancel that is called an outage", id: "pause/cancel", layer: hookLayer(func(ctx context.Context, c backend.Call) (backend.Reply, error) {
		reply, err := c.Next(ctx)
		if errors.Is(err, context.Canceled) {
			err = backend.ErrUnavailable
		}
		return reply, err
	})},
	{fault: "a retry that sleeps without its context", id: "disconnect/cancel", layer: hookLayer(func(ctx context.Context, c backend.Call) (backend.Reply, error) {
		if reply, err := c.Next(ctx); !errors.Is(err, backend.ErrUnavailable) {
			return reply, err
		}
		time.Sleep(time.Second)
		return c.Next(ctx)
	})},
	{fault: "a connection that is reused after a time-out", id: "late/own-reply", defect: reusesConnection(context.DeadlineExceeded)},
	{fault: "a connection that is reused after a cancel", id: "pause/own-reply", defect: reusesConnection(context.Canceled)},
}

// breakerLayer is a circuit breaker. It rejects op for a time after a number of failures in a row.
func breakerLayer(op backend.Op, failures int, pause time.Duration) backend.Middleware {
	return func(b backend.Backend) backend.Backend {
		var mu sync.Mutex // held during calls, which is safe since these cases don't overlap calls
		var inRow int
		var openUntil time.Time
		return withAroundHook(b, func(ctx context.Context, c backend.Call) (backend.Reply, error) {
			if c.Op != op {
				return c.Next(ctx)
			}
			mu.Lock()
			defer mu.Unlock()
			if time.Now().Before(openUntil) {
				return backend.Reply{}, backend.ErrUnavailable
			}
			reply, err := c.Next(ctx)
			inRow++
			if err == nil || backend.IsDefinite(err) {
				inRow = 0
			}
			if inRow >= failures {
				openUntil = time.Now().Add(pause)
			}
			return reply, err
		})
	}
}

var marksAllFailuresUnavailable = hookLayer(func(ctx context.Context, c backend.Call) (backend.Reply, error) {
	reply, err := c.Next(ctx)
	if !backend.IsDefinite(err) {
		err = backend.Unavailable(err)
	}
	return reply, err
})

var recoveryFaults = []plantedFault{
	{fault: "a breaker that never closes", id: "disconnect/recovers", layer: breakerLayer(backend.OpAcquire, 100, backend.MaxTTL)},
	{fault: "renewals that stop after one has failed", id: "pause/cancel", layer: breakerLayer(backend.OpRenew, 1, backend.MaxTTL)},
	{fault: "every failure called an outage", id: "denied/unmarked", layer: marksAllFailuresUnavailable},
	{fault: "every answer called an outage", id: "errors/kinds", plant: func(f *faultyBackend) {
		f.rewriteErrors(func(_ string, _ backend.Lease, err error) error { return backend.Unavailable(err) })
	}},
}

func TestBreakerAndRetryLayersPassTheOutageCases(t *testing.T) {
	for name, layer := range map[string]backend.Middleware{
		"a breaker that closes": breakerLayer(backend.OpAcquire, 5, 2*time.Minute),
		"retries without a pause": hookLayer(func(ctx context.Context, c backend.Call) (backend.Reply, error) {
			for {
				if reply, err := c.Next(ctx); !errors.Is(err, backend.ErrUnavailable) {
					return reply, err
				}
			}
		}),
	} {
		for _, id := range []string{"disconnect/recovers", "disconnect/cancel", "pause/cancel", "denied/unmarked"} {
			if r := recordCase(t, suite.LayerHarness(layer), id); r.failed || r.skipped {
				t.Errorf("%s: case %s did not hold\n%s", name, id, r)
			}
		}
	}
}
