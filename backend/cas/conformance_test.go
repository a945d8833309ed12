package cas_test

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/move"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/conformance"
	"github.com/distmutex/distmutex/fencing"
	"github.com/distmutex/distmutex/internal/sleep"
	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/retry"
)

func TestConformance(t *testing.T) {
	effort.Full(t, "the suite on package cas")
	for name, store := range map[string]struct {
		tick          time.Duration
		allInterfaces bool
	}{
		"exact clock, all interfaces":   {tick: time.Microsecond, allInterfaces: true},
		"clock in seconds, two methods": {tick: time.Second, allInterfaces: false},
	} {
		t.Run(name, func(t *testing.T) {
			conformance.Run(t, newHarness(store.tick, store.allInterfaces))
		})
	}
}

// The manual promises that any backend works in a quorum, under middleware, and with package move.
// So each of these combinations must pass the suite.
func TestConformanceInCombinations(t *testing.T) {
	effort.Long(t, "the suite on combinations of package cas")
	overLayers := func(b backend.Backend) backend.Backend {
		again := retry.Middleware(retry.FullJitter(time.Millisecond, 50*time.Millisecond))
		return backend.Wrap(b, backend.Prefix("app/"), again, fencing.Middleware(fencing.NewCounter(0)))
	}
	for name, open := range map[string]func(testing.TB) backend.Backend{
		"quorum":               quorumOfRemoteStores,
		"layers":               func(t testing.TB) backend.Backend { return overLayers(remoteStore(t)) },
		"layers over a quorum": func(t testing.TB) backend.Backend { return overLayers(quorumOfRemoteStores(t)) },
		"move": func(t testing.TB) backend.Backend {
			b, err := move.New(remoteStore(t), quorumOfRemoteStores(t))
			wantErrorIs(t, "New", err, nil)
			t.Cleanup(func() { wantErrorIs(t, "Close", b.Close(context.Background()), nil) })
			return b
		},
	} {
		t.Run(name, func(t *testing.T) {
			conformance.Run(t, conformance.Harness{New: open, Around: synctest.Test})
		})
	}
}

// remoteStore returns the client of a new store whose requests take random times.
func remoteStore(t testing.TB) backend.Backend {
	c := newClient(t, newFakeServer(time.Microsecond), false, nil)
	travel := func() { time.Sleep(100*time.Microsecond + rand.N(300*time.Microsecond)) }
	c.setRoute(func(ctx context.Context, r request) error {
		travel()
		r.apply()
		travel()
		return ctx.Err()
	})
	return c.Backend
}

func quorumOfRemoteStores(t testing.TB) backend.Backend {
	q, err := quorum.New([]backend.Backend{remoteStore(t), remoteStore(t), remoteStore(t)}, nil)
	wantErrorIs(t, "New", err, nil)
	t.Cleanup(func() { wantErrorIs(t, "Close", q.Close(context.Background()), nil) })
	return q
}

var errReset = backend.Unavailable(errors.New("connection reset"))

func newHarness(tick time.Duration, allInterfaces bool) conformance.Harness {
	var links sync.Map // maps each link to its server
	open := func(t testing.TB, s *fakeServer) backend.Backend {
		c := newClient(t, s, allInterfaces, nil)
		wantErrorIs(t, "Check", c.Check(context.Background()), nil)
		links.Store(c.link, s)
		return c
	}
	of := func(b backend.Backend) *client { return b.(*client) }
	return conformance.Harness{
		Around: synctest.Test,
		New: func(t testing.TB) backend.Backend {
			s := newFakeServer(tick)
			s.supportsSwapEntry = allInterfaces
			return open(t, s)
		},
		Peer:  func(t testing.TB, b backend.Backend) backend.Backend { return open(t, of(b).server) },
		Wakes: allInterfaces,
		Late:  2 * tick,
		Faults: conformance.Faults{
			LoseReply: func(_ testing.TB, b backend.Backend, l backend.Lease) func() bool {
				return of(b).loseReply(l.Key, 0)
			},
			LoseReplyAfter: func(_ testing.TB, b backend.Backend, answers int) func() bool {
				return of(b).loseReply("", answers)
			},
			DelayAfter: func(_ testing.TB, b backend.Backend, answers int) func() bool {
				return of(b).delayAfter("", "", answers)
			},
			Slow: func(_ testing.TB, b backend.Backend, by time.Duration) func() {
				return of(b).reroute(func(ctx context.Context, r request) error {
					r.apply()
					sleep.For(ctx, by)
					return ctx.Err()
				})
			},
			Disconnect: func(_ testing.TB, b backend.Backend) func() {
				return of(b).reroute(func(context.Context, request) error { return errDown })
			},
			Deny: func(_ testing.TB, b backend.Backend) func() {
				return of(b).reroute(func(context.Context, request) error { return errors.New("permission denied") })
			},
			Delay: func(_ testing.TB, b backend.Backend, l backend.Lease) func() bool {
				return of(b).delayRequest(l.Key, "")
			},
			Hold: func(_ testing.TB, b backend.Backend) func() { return of(b).blockRequests() },
			CutOff: func(_ testing.TB, b backend.Backend, answers int) func() bool {
				return of(b).cutOff(answers)
			},
			Pause: func(_ testing.TB, b backend.Backend) func() {
				var resume []func()
				for l, s := range links.Range {
					if s == of(b).server {
						resume = append(resume, l.(*link).blockRequests())
					}
				}
				return func() {
					for _, f := range resume {
						f()
					}
				}
			},
			Crash: func(_ testing.TB, b backend.Backend) func() {
				s := of(b).server
				s.withLock(func() { s.down = true })
				return func() { s.withLock(func() { s.down = false }) }
			},
			Forget: func(_ testing.TB, b backend.Backend) {
				// Simulate the time that a restart takes. It is less than one tick of a coarse
				// clock.
				time.Sleep(time.Millisecond)
				s := of(b).server
				s.withLock(func() { clear(s.records) })
			},
			MoveClock: func(_ testing.TB, b backend.Backend, by time.Duration) {
				s := of(b).server
				s.withLock(func() { s.clockOffset += by })
			},
			NotApplicable: []string{"Minority"},
		},
	}
}

// reroute passes all requests to route until restore is called.
func (l *link) reroute(route func(context.Context, request) error) (restore func()) {
	l.setRoute(route)
	return func() { l.setRoute(nil) }
}

// intercept passes one request to f, and lets all others through. That request is number skip+1
// among those that match key and op. An empty key or op matches every request. disarm ends the
// interception, and reports whether f got its request.
func (l *link) intercept(key, op string, skip int, f func(context.Context, request) error) (disarm func() bool) {
	var seen atomic.Int64
	l.mu.Lock()
	defer l.mu.Unlock()
	next := l.route
	l.route = func(ctx context.Context, r request) error {
		switch {
		case (key == "" || r.key == key) && (op == "" || r.op == op) && seen.Add(1) == int64(skip)+1:
			return f(ctx, r)
		case next != nil:
			return next(ctx, r)
		}
		r.apply()
		return nil
	}
	return sync.OnceValue(func() bool { return seen.Swap(int64(skip)+1) > int64(skip) })
}

func (l *link) loseReply(key string, answers int) (lost func() bool) {
	return l.intercept(key, "", answers, func(_ context.Context, r request) error {
		r.apply()
		return errReset
	})
}

func (l *link) delayRequest(key, op string) (deliver func() bool) { return l.delayAfter(key, op, 0) }

func (l *link) delayAfter(key, op string, answers int) (deliver func() bool) {
	kept := make(chan request, 1)
	came := l.intercept(key, op, answers, func(ctx context.Context, r request) error {
		kept <- r
		<-ctx.Done()
		return ctx.Err()
	})
	return sync.OnceValue(func() bool {
		if came() {
			(<-kept).apply()
		}
		return came()
	})
}

func (l *link) blockRequests() (deliver func()) {
	var mu sync.Mutex
	var kept []request
	open := make(chan struct{})
	l.setRoute(func(ctx context.Context, r request) error {
		mu.Lock()
		select {
		case <-open:
			r.apply()
		default:
			kept = append(kept, r)
		}
		mu.Unlock()
		select {
		case <-open:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		}
	})
	return sync.OnceFunc(func() {
		mu.Lock()
		defer mu.Unlock()
		for _, r := range kept {
			r.apply()
		}
		close(open)
	})
}

func (l *link) cutOff(answers int) (cut func() bool) {
	var sent atomic.Int64
	l.setRoute(func(ctx context.Context, r request) error {
		n := int(sent.Add(1))
		if n <= answers+1 {
			r.apply()
		}
		if n <= answers {
			return nil
		}
		<-ctx.Done()
		return ctx.Err()
	})
	return func() bool { return int(sent.Load()) > answers }
}
