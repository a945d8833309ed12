package telemetry_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.opentelemetry.io/otel/attribute"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/internal/spanbudget"
	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/mutex"
)

const (
	maxSpansPerCall = 400 // the limit that the package comment promises
	manyKeys        = 450
	fewKeys         = 5
)

func keysUpTo(n int) (keys []string) {
	for i := range n {
		keys = append(keys, fmt.Sprintf("item/%03d", i))
	}
	return keys
}

// countSpans returns how many spans call starts, including the spans of its background work.
func (r *testRig) countSpans(call func()) int {
	before := len(r.spans.Started())
	call()
	synctest.Wait()
	return len(r.spans.Started()) - before
}

// wantFewSpans fails the test if call starts no span, or more than the package comment promises.
func (r *testRig) wantFewSpans(name string, call func()) {
	r.t.Helper()
	if n := r.countSpans(call); n == 0 || n >= maxSpansPerCall {
		r.t.Errorf("%s has made %d spans, want 1 to %d", name, n, maxSpansPerCall-1)
	}
}

// wantSpansWithinBudget checks that call starts at least one span, and at most as many as one span
// budget allows. The limit does not depend on the number of nodes. This check is stricter than
// wantFewSpans, and is for calls that acquire no lock.
func (r *testRig) wantSpansWithinBudget(name string, call func()) {
	r.t.Helper()
	const most = spanbudget.MaxKeys + spanbudget.MaxCalls + spanbudget.MaxFailures
	if n := r.countSpans(call); n == 0 || n > most {
		r.t.Errorf("%s has made %d spans, want 1 to %d", name, n, most)
	}
}

func (r *testRig) wantNoErr(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

// endedSpansFor returns the ended spans with the given name and key.
func (r *testRig) endedSpansFor(name, key string) []sdktrace.ReadOnlySpan {
	return slices.DeleteFunc(r.spans.Ended(), func(s sdktrace.ReadOnlySpan) bool {
		return s.Name() != name || !slices.Contains(s.Attributes(), attribute.String("distmutex.key", key))
	})
}

// newFailingBackend returns a backend whose requests fail while down is set.
func newFailingBackend(down *atomic.Bool) backend.Backend {
	return backend.NewLayer(backend.Hooks{
		Around: func(ctx context.Context, c backend.Call) (backend.Reply, error) {
			if down.Load() {
				return backend.Reply{}, backend.Unavailable(errors.New("down"))
			}
			return c.Next(ctx)
		},
	})(memory.New(nil))
}

// clusterRig is a testRig whose session uses one server, or a quorum of measured nodes.
type clusterRig struct {
	*testRig
	nodes int         // zero without a quorum
	down  atomic.Bool // while it is set, every request fails
}

// onServerAndQuorum runs f with a session that renews, on one server and on seven nodes.
func onServerAndQuorum(t *testing.T, o mutex.Options, f func(t *testing.T, c *clusterRig)) {
	o.TTL = ttl
	if o.Report == nil {
		o.Report = func(string, error) {}
	}
	for name, nodes := range map[string]int{"alone": 0, "quorum": 7} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := &clusterRig{testRig: newRig(t, nil), nodes: nodes}
				b := newFailingBackend(&c.down)
				if nodes > 0 {
					var measured []backend.Backend
					for range nodes {
						measured = append(measured, c.tel.Middleware(newFailingBackend(&c.down)))
					}
					q, err := quorum.New(measured, nil)
					c.wantNoErr(err)
					defer q.Close(t.Context())
					b = q
				}
				c.startSession(c.tel.Middleware(b), &o)
				defer c.session.Close(t.Context())
				f(t, c)
			})
		})
	}
}

func (c *clusterRig) mustHoldAll(keys int) *mutex.Holds {
	c.t.Helper()
	hs, err := c.session.All(keysUpTo(keys)...).Hold(c.t.Context())
	c.wantNoErr(err)
	synctest.Wait()
	return hs
}

func TestManyKeysMakeFewSpans(t *testing.T) {
	for name, lock := range map[string]func(context.Context, *mutex.Session) (*mutex.Holds, error){
		"All": func(ctx context.Context, s *mutex.Session) (*mutex.Holds, error) {
			return s.All(keysUpTo(manyKeys)...).Hold(ctx)
		},
		"semaphore": func(ctx context.Context, s *mutex.Session) (*mutex.Holds, error) {
			return s.Semaphore("pool", manyKeys).Acquire(ctx, manyKeys)
		},
	} {
		t.Run(name, func(t *testing.T) {
			if name == "semaphore" {
				effort.Full(t, "the spans of many slots")
			}
			onServerAndQuorum(t, mutex.Options{}, func(t *testing.T, c *clusterRig) {
				var hs *mutex.Holds
				c.wantFewSpans("the Lock", func() {
					var err error
					hs, err = lock(t.Context(), c.session)
					c.wantNoErr(err)
				})
				c.wantFewSpans("Renew", func() { c.wantNoErr(hs.Renew(t.Context())) })
				c.wantFewSpans("a round of renewals", func() { time.Sleep(ttl / 2) })
				c.wantFewSpans("Unlock", func() { c.wantNoErr(hs.Unlock(t.Context())) })
			})
		})
	}
}

// releaseModes are the options that decide when the release of an Unlock is sent.
var releaseModes = map[string]mutex.Options{
	"at once":     {},
	"AsyncUnlock": {AsyncUnlock: true},
	"Linger":      {Linger: 10 * time.Millisecond},
	"MinHold":     {MinHold: ttl / 10},
}

func TestDoMakesFewSpansInEveryReleaseMode(t *testing.T) {
	effort.Full(t, "many keys on seven nodes")
	for name, o := range releaseModes {
		t.Run(name, func(t *testing.T) {
			onServerAndQuorum(t, o, func(t *testing.T, c *clusterRig) {
				c.wantFewSpans("Do", func() {
					nothing := func(context.Context, *mutex.Holds) error { return nil }
					c.wantNoErr(c.session.All(keysUpTo(manyKeys)...).Do(t.Context(), nothing))
					time.Sleep(ttl)
				})
			})
		})
	}
}

func TestUnlockThatParksMakesFewSpans(t *testing.T) {
	effort.Full(t, "many keys on seven nodes")
	onServerAndQuorum(t, mutex.Options{MinHold: time.Hour}, func(t *testing.T, c *clusterRig) {
		hs := c.mustHoldAll(manyKeys)
		c.wantSpansWithinBudget("Unlock", func() { c.wantNoErr(hs.Unlock(t.Context())) })
	})
}

func TestDoInAnOutageMakesFewSpans(t *testing.T) {
	effort.Full(t, "many keys on seven nodes")
	var failures []error
	onServerAndQuorum(t, mutex.Options{Report: func(_ string, err error) { failures = append(failures, err) }}, func(t *testing.T, c *clusterRig) {
		failures = nil
		c.wantFewSpans("Do", func() {
			err := c.session.All(keysUpTo(100)...).Do(t.Context(), func(context.Context, *mutex.Holds) error {
				c.down.Store(true)
				return nil
			})
			if err != nil || len(failures) == 0 {
				t.Errorf("Do returned %v, and reported %d failed releases", err, len(failures))
			}
			time.Sleep(ttl / 4)
			// End the outage, so that the session and the quorum send their postponed releases.
			c.down.Store(false)
			time.Sleep(2 * ttl)
		})
	})
}

func TestRenewOfManyKeysSharesOneSpanBudget(t *testing.T) {
	onServerAndQuorum(t, mutex.Options{RenewEvery: -1}, func(t *testing.T, c *clusterRig) {
		hs := c.mustHoldAll(100)
		c.wantSpansWithinBudget("Renew", func() { c.wantNoErr(hs.Renew(t.Context())) })
		c.down.Store(true)
		c.wantSpansWithinBudget("Renew in an outage", func() {
			if hs.Renew(t.Context()) == nil {
				t.Error("Renew has succeeded")
			}
		})
		c.down.Store(false)
	})
}

func TestCloseOfManyHoldsMakesFewSpans(t *testing.T) {
	effort.Full(t, "the spans of a Close with many holds")
	for name, o := range map[string]mutex.Options{"releases": {}, "parks": {MinHold: time.Hour}} {
		t.Run(name, func(t *testing.T) {
			onServerAndQuorum(t, o, func(t *testing.T, c *clusterRig) {
				for _, key := range keysUpTo(manyKeys) {
					c.wantNoErr(c.session.Mutex(key).Lock(t.Context()))
				}
				synctest.Wait()
				c.wantSpansWithinBudget("Close", func() { c.wantNoErr(c.session.Close(t.Context())) })
				for _, key := range keysUpTo(manyKeys)[manyKeys-fewKeys:] {
					if len(c.endedSpansFor("hold lock", key)) != 1 {
						t.Errorf("the Lock of %s has lost the span of its hold", key)
					}
				}
			})
		})
	}
}

func TestFewKeysKeepAllSpans(t *testing.T) {
	for name, o := range releaseModes {
		t.Run(name, func(t *testing.T) {
			onServerAndQuorum(t, o, func(t *testing.T, c *clusterRig) {
				hs := c.mustHoldAll(fewKeys)
				want := fewKeys * (1 + c.nodes)
				// Renew many times, to check that each call gets its own span budget.
				for range spanbudget.MaxKeys {
					if got := c.countSpans(func() { c.wantNoErr(hs.Renew(t.Context())) }); got != want {
						t.Fatalf("Renew has made %d spans, want %d", got, want)
					}
				}
				got := c.countSpans(func() {
					c.wantNoErr(hs.Unlock(t.Context()))
					time.Sleep(ttl)
				})
				if got != want {
					t.Errorf("Unlock has made %d spans, want %d", got, want)
				}
			})
		})
	}
}

func TestLongWaitMakesFewSpansAndStillTracesTheHold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil)
		// This backend has no Wait, so the session polls.
		r.startSession(r.tel.Middleware(r.server.Double), &mutex.Options{TTL: ttl})
		r.holdElsewhere(10 * time.Minute)
		r.wantFewSpans("Lock", func() { r.wantNoErr(r.m.Lock(t.Context())) })
		time.Sleep(ttl / 2)
		r.wantNoErr(r.m.Unlock(t.Context()))

		want := map[string]int{"acquire attempt": spanbudget.MaxCalls, "wait": 1, "hold lock": 1, "renew lock": 1, "release lock": 1}
		for name, n := range want {
			if got := len(r.endedSpansFor(name, "k")); got != n {
				t.Errorf("got %d spans %q, want %d", got, name, n)
			}
		}
		attempts := attribute.Int("distmutex.attempts", len(r.server.owners()))
		if got := r.endedSpansFor("acquire lock", "k")[0].Attributes(); !slices.Contains(got, attempts) {
			t.Errorf("got %v, want %v", got, attempts)
		}
	})
}

func TestReleasesThatKeepFailingMakeFewSpans(t *testing.T) {
	runWithRig(t, nil, func(t *testing.T, r *testRig) {
		r.server.OnRelease(func(context.Context, backend.Lease) error { return errors.New("refused") })
		r.wantFewSpans("Do", func() {
			err := r.session.All(keysUpTo(100)...).Do(t.Context(), func(context.Context, *mutex.Holds) error { return nil })
			if releases := len(r.server.Calls("release")); err != nil || releases < 100 {
				t.Errorf("Do returned %v after %d releases", err, releases)
			}
			time.Sleep(2 * ttl)
		})
	})
}

func TestKeyOverTheSpanLimitIsTracedIfItWaitsOrFails(t *testing.T) {
	runWithRig(t, nil, func(t *testing.T, r *testRig) {
		keys := keysUpTo(spanbudget.MaxKeys + 3)
		free, busy, stuck := keys[spanbudget.MaxKeys], keys[spanbudget.MaxKeys+1], keys[spanbudget.MaxKeys+2]
		for key, d := range map[string]time.Duration{busy: time.Second, stuck: time.Hour} {
			_, err := r.server.Inner.Acquire(t.Context(), backend.Lease{Key: key, Owner: "another", TTL: d})
			r.wantNoErr(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		if _, err := r.session.All(keys...).Hold(ctx); !errors.Is(err, mutex.ErrHeld) {
			t.Errorf("got %v, want ErrHeld", err)
		}
		r.wantNoErr(r.session.Close(t.Context()))

		if got := r.endedSpansFor("acquire lock", free); len(got) != 0 {
			t.Errorf("the free key has %d spans", len(got))
		}
		for _, key := range []string{busy, stuck} {
			got := r.endedSpansFor("acquire lock", key)
			if len(got) != 1 || got[0].EndTime().Sub(got[0].StartTime()) < time.Second {
				t.Errorf("%s has %d spans, want one that covers its wait", key, len(got))
			}
		}
	})
}
