package selftest_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/conformance/internal/suite"
	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/internal/testing/faultlink"
)

// doubleReleaseLayer resends each successful Release, as a client does if the answer is slow.
type doubleReleaseLayer struct{ *backend.Stack }

func (b doubleReleaseLayer) Release(ctx context.Context, held backend.Lease) error {
	if err := b.Stack.Release(ctx, held); err != nil {
		return err
	}
	time.Sleep(time.Microsecond) // give a waiter time to take the key
	if err := b.Stack.Release(context.WithoutCancel(ctx), held); err != nil {
		return backend.Repeated(err)
	}
	return nil
}

func TestRepeatedReleaseMayFindTheNextOwner(t *testing.T) {
	effort.Long(t, "the suite with calls that are repeated")
	suite.Run(t, suite.Harness{Around: synctest.Test, New: func(testing.TB) backend.Backend {
		return doubleReleaseLayer{backend.Resolve(memory.New(nil))}
	}})
}

// reconnectingClient fails each call at once for a while after it has lost a reply.
type reconnectingClient struct {
	*simConn
	outage time.Duration
	backAt atomic.Int64 // in Unix nanoseconds
}

func reconnectingHarness(outage time.Duration) suite.Harness {
	return simHarness(simDefect{client: func(c *simConn) backend.Backend { return &reconnectingClient{simConn: c, outage: outage} }})
}

func (c *reconnectingClient) send(ctx context.Context, op string, l backend.Lease, call func() error) error {
	if ctx.Err() == nil && time.Now().UnixNano() < c.backAt.Load() {
		return backend.WrapError(ctx, op, l.Key, "", backend.Unavailable(errors.New("reconnecting")))
	}
	err := call()
	if errors.Is(err, faultlink.ErrReply) {
		c.backAt.Store(time.Now().Add(c.outage).UnixNano())
	}
	return err
}

func (c *reconnectingClient) Acquire(ctx context.Context, want backend.Lease) (got backend.Lease, err error) {
	err = c.send(ctx, "acquire", want, func() error {
		got, err = c.simConn.Acquire(ctx, want)
		return err
	})
	return got, err
}

func (c *reconnectingClient) Renew(ctx context.Context, held backend.Lease) error {
	return c.send(ctx, "renew", held, func() error { return c.simConn.Renew(ctx, held) })
}

func (c *reconnectingClient) Release(ctx context.Context, held backend.Lease) error {
	return c.send(ctx, "release", held, func() error { return c.simConn.Release(ctx, held) })
}

var lostReplyCases = []string{"lost/acquire", "lost/renew", "lost/release", "lost/refusal", "lost/undone", "lost/every-request"}

func TestClientMayReconnectAfterALostReply(t *testing.T) {
	for _, outage := range []time.Duration{100 * time.Millisecond, 5 * time.Second} {
		for _, id := range lostReplyCases {
			if r := recordCase(t, reconnectingHarness(outage), id); r.failed || r.skipped {
				t.Errorf("with %v to reconnect, %s did not hold\n%s", outage, id, r)
			}
		}
	}
}

// Callers that share a client lose replies one after another, so their outages add up.
func TestSharedClientMayReconnectAfterEachLostReply(t *testing.T) {
	for _, outage := range []time.Duration{100 * time.Millisecond, 2 * time.Second} {
		if r := recordCase(t, reconnectingHarness(outage), "history/lossy"); r.failed || r.skipped {
			t.Errorf("with %v to reconnect, the case did not hold\n%s", outage, r)
		}
	}
}

func TestClientThatNeverReconnectsFailsSoon(t *testing.T) {
	for _, id := range lostReplyCases {
		synctest.Test(t, func(t *testing.T) {
			r, began := &recorder{TB: t}, time.Now()
			r.check(reconnectingHarness(time.Hour), id)
			if took := time.Since(began); !r.failed || took > 15*time.Second {
				t.Errorf("%s: got failed = %v after %v, want a failure within 15s\n%s", id, r.failed, took, r)
			}
		})
	}
}
