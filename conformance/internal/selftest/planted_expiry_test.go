package selftest_test

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/conformance/internal/suite"
	"github.com/distmutex/distmutex/internal/sleep"
	"github.com/distmutex/distmutex/internal/testing/effort"
)

// oneWay lets a message cross a quick network.
func oneWay() { time.Sleep(100*time.Microsecond + rand.N(300*time.Microsecond)) }

// remote puts a network before the three verbs.
func (f *faulty) remote() {
	acquire, renew, release := f.acquire, f.renew, f.release
	f.acquire = func(ctx context.Context, l backend.Lease) (backend.Lease, error) {
		oneWay()
		defer oneWay()
		got, err := acquire(ctx, l)
		return f.granted(got, err), err // so that latest knows of it before the reply has arrived
	}
	over := func(call func(context.Context, backend.Lease) error) func(context.Context, backend.Lease) error {
		return func(ctx context.Context, l backend.Lease) error {
			oneWay()
			defer oneWay()
			return call(ctx, l)
		}
	}
	f.renew, f.release = over(renew), over(release)
}

// readThen reads whether a lease holds its key, and returns the lease that holds the key a round trip later.
// If the first does not hold it, or nobody else has it by then, that is the same lease.
func (f *faulty) readThen(ctx context.Context, l backend.Lease) backend.Lease {
	seen, err := f.Backend.Inspect(ctx, l.Key)
	if err != nil || !seen.Held || f.latest(l.Key).Owner != l.Owner {
		return l
	}
	oneWay()
	oneWay()
	if next := f.latest(l.Key); next.Owner != l.Owner {
		return next
	}
	return l
}

// inTwoSteps plants a fault, and puts the network before it.
func inTwoSteps(fault func(*faulty)) func(*faulty) {
	return func(f *faulty) {
		fault(f)
		f.remote()
	}
}

func releasesInTwoSteps(f *faulty) {
	f.release = func(ctx context.Context, l backend.Lease) error { return f.Backend.Release(ctx, f.readThen(ctx, l)) }
}

// readersInTwoSteps returns the call with a read before it, if the lease is a reader's.
func (f *faulty) readersInTwoSteps(call func(context.Context, backend.Lease) error) func(context.Context, backend.Lease) error {
	return func(ctx context.Context, l backend.Lease) error {
		if l.Reader {
			l = f.readThen(ctx, l)
		}
		return call(ctx, l)
	}
}

var expiryFaults = []planted{
	{fault: "a Release that reads the owner and then deletes", id: "expiry/calls", plant: inTwoSteps(releasesInTwoSteps)},
	{fault: "a Release that finds the last reader and then deletes", id: "expiry/calls", plant: inTwoSteps(func(f *faulty) {
		f.release = f.readersInTwoSteps(f.release)
	})},
	{fault: "a Renew that finds the reader and then sets the expiry", id: "expiry/calls", plant: inTwoSteps(func(f *faulty) {
		f.renew = f.readersInTwoSteps(f.renew)
	})},
	{fault: "a Renew that reads the owner and then sets the expiry", id: "expiry/calls", plant: inTwoSteps(func(f *faulty) {
		f.renew = func(ctx context.Context, l backend.Lease) error { return f.Backend.Renew(ctx, f.readThen(ctx, l)) }
	})},
	{fault: "a repeated Acquire that reads the owner and then sets the expiry", id: "expiry/calls", plant: inTwoSteps(func(f *faulty) {
		f.acquire = func(ctx context.Context, l backend.Lease) (backend.Lease, error) {
			if f.readThen(ctx, l).Owner != l.Owner {
				return l, nil
			}
			return f.Backend.Acquire(ctx, l)
		}
	})},
	{fault: "a batch that reads the owner and then sets the expiry", id: "expiry/calls", plant: inTwoSteps(func(f *faulty) {
		f.batch = batchOf(func(ctx context.Context, l backend.Lease) (backend.Lease, error) {
			oneWay()
			if f.readThen(ctx, l).Owner != l.Owner {
				return l, nil
			}
			return f.Backend.Acquire(ctx, l)
		})
	})},
	{fault: "a Transfer that reads the owner and then writes", id: "expiry/calls", plant: inTwoSteps(func(f *faulty) {
		f.transfer = func(ctx context.Context, from, to backend.Lease) (backend.Lease, error) {
			oneWay()
			return f.Backend.Transfer(ctx, f.readThen(ctx, from), to)
		}
	})},
	{fault: "a Park that reads the owner and then writes", id: "expiry/calls", plant: inTwoSteps(func(f *faulty) {
		f.park = func(ctx context.Context, l backend.Lease, d time.Duration, by backend.Holder) error {
			oneWay()
			return f.Backend.Park(ctx, f.readThen(ctx, l), d, by)
		}
	})},
	{fault: "a Revoke that reads the token and then writes", id: "expiry/calls", plant: inTwoSteps(func(f *faulty) {
		f.revoke = func(ctx context.Context, key string, token backend.Token) (time.Duration, error) {
			oneWay()
			if l := f.latest(key); l.Token == token {
				token = f.readThen(ctx, l).Token
			}
			return f.Backend.Revoke(ctx, key, token)
		}
	})},
	{fault: "a Describe that reads the owner and then writes", id: "expiry/calls", plant: inTwoSteps(func(f *faulty) {
		f.describe = func(ctx context.Context, l backend.Lease, by backend.Holder) error {
			oneWay()
			return f.Backend.Describe(ctx, f.readThen(ctx, l), by)
		}
	})},
	{fault: "a cleaner that does not look again", id: "expiry/retaken", plant: inTwoSteps(cleansEvery(10*time.Second, 1))},
	{fault: "a cleaner that deletes in one batch", id: "expiry/retaken", plant: inTwoSteps(cleansEvery(10*time.Second, 1000))},
	{fault: "a refused Acquire that arms a timer", id: "acquire/refused-term", plant: armsTimerOnRefusal},
	{fault: "a cancelled call that keeps its connection", id: "churn/cancels", plant: func(f *faulty) {
		f.remote()
		pool := make(pool, 160)
		renew, acquire := f.renew, f.acquire
		f.renew = func(ctx context.Context, l backend.Lease) error {
			return pool.leakOnCancel(ctx, func() error { return renew(ctx, l) })
		}
		f.acquire = func(ctx context.Context, l backend.Lease) (got backend.Lease, err error) {
			err = pool.leakOnCancel(ctx, func() (err error) {
				got, err = acquire(ctx, l)
				return err
			})
			return got, err
		}
	}},
	{fault: "a table of waiters that evicts a lease", id: "size/waits", plant: func(f *faulty) {
		f.wait = func(ctx context.Context, l backend.Lease) (backend.Lease, error) {
			if f.every(256) {
				_ = f.Backend.Release(ctx, f.latest(l.Key))
			}
			return f.Backend.Wait(ctx, l)
		}
	}},
}

// cleansEvery lists the keys whose leases have expired since its last run, and then frees them in batches of a size.
func cleansEvery(period time.Duration, size int) func(*faulty) {
	return func(f *faulty) {
		expired := func() (keys []string) {
			f.mu.Lock()
			defer f.mu.Unlock()
			for key, grants := range f.grants {
				if l := grants[len(grants)-1]; l.Ended(time.Now()) && !l.Ended(time.Now().Add(-period)) {
					keys = append(keys, key)
				}
			}
			return keys
		}
		var cleaner sync.WaitGroup
		ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
		cleaner.Go(func() {
			for sleep.For(ctx, period) {
				for batch := range slices.Chunk(expired(), size) {
					oneWay()
					oneWay()
					for _, key := range batch {
						_ = f.Backend.Release(ctx, f.latest(key))
					}
				}
			}
		})
		f.close = func() {
			cancel()
			cleaner.Wait()
		}
	}
}

func armsTimerOnRefusal(f *faulty) {
	f.acquire = func(ctx context.Context, want backend.Lease) (backend.Lease, error) {
		got, err := f.Backend.Acquire(ctx, want)
		if errors.Is(err, backend.ErrHeld) {
			holder := f.latest(want.Key)
			time.AfterFunc(want.TTL, func() { _ = f.Backend.Release(context.Background(), holder) })
		}
		return got, err
	}
}

// pool has a value for each connection that is in use.
type pool chan struct{}

func (p pool) use(ctx context.Context, call func() error) error {
	select {
	case p <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}
	defer func() { <-p }()
	return call()
}

// useFor is use for a verb, which names the key in its errors.
func (p pool) useFor(ctx context.Context, op string, l backend.Lease, call func() error) error {
	if err := l.Validate(); err != nil {
		return err
	}
	return backend.WrapError(ctx, op, l.Key, "", p.use(ctx, call))
}

func (p pool) leakOnCancel(ctx context.Context, call func() error) error {
	select {
	case p <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}
	err := call()
	if ctx.Err() != nil {
		return ctx.Err()
	}
	<-p
	return err
}

// waitsInPool lets each Wait keep one of the connections that Renew needs.
func waitsInPool(f *faulty) {
	pool := make(pool, 160)
	f.renew = func(ctx context.Context, l backend.Lease) error {
		return pool.useFor(ctx, "renew", l, func() error { return f.Backend.Renew(ctx, l) })
	}
	f.wait = func(ctx context.Context, l backend.Lease) (got backend.Lease, err error) {
		err = pool.useFor(ctx, "wait", l, func() (err error) {
			got, err = f.Backend.Wait(ctx, l)
			return err
		})
		return got, err
	}
}

func init() {
	guests["remote"] = harness((*faulty).remote)
	guests["waits in its pool"] = harness(waitsInPool)
	deaf := harness(nil)
	deaf.Faults.MoveClock = func(testing.TB, backend.Backend, time.Duration) {}
	guests["ignores the clock"] = deaf
}

// The laws have a verdict only after a whole run.
func TestReportSaysWhatWouldPass(t *testing.T) {
	effort.Full(t, "the suite's report")
	const (
		tooFew  = "a read and then a write in Release, Renew, Acquire, "
		warning = "WARNING 300 calls of Wait kept their client's Renew from the store"
		clock   = "leases did not follow the clock"
	)
	for name, want := range map[string]struct{ says, omits []string }{
		"sound":             {[]string{tooFew, "a lease that a restart loses", "a cleaner"}, []string{"WARNING", "cancelled calls", clock}},
		"remote":            {nil, []string{"a write in Release", "WARNING"}},
		"waits in its pool": {[]string{warning, "with_1_WARNING"}, nil},
		"ignores the clock": {[]string{clock}, nil},
		"whole":             {nil, []string{clock, "next step", "a restart"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			out, passed := guest(t, name)
			for _, text := range want.says {
				if !containsWords(out, text) {
					t.Errorf("it does not say %q", text)
				}
			}
			for _, text := range want.omits {
				if containsWords(out, text) {
					t.Errorf("it says %q", text)
				}
			}
			if !passed || t.Failed() {
				t.Errorf("passed: %v\n%s", passed, out)
			}
		})
	}
}

func TestReleaseInTwoStepsOnALateStoreIsFoundOrNamed(t *testing.T) {
	h := harness(inTwoSteps(releasesInTwoSteps))
	h.Term, h.Late = time.Second, 2*time.Second
	if r := record(t, h, "expiry/calls"); !r.failed {
		t.Errorf("it passes in virtual time\n%s", r)
	}

	// In real time the rounds run out before they have found the end of a term.
	h = slowly(5*time.Millisecond, 10)
	h.Term, h.Late = time.Second, 2*time.Second
	var wouldPass string
	r := recordOf(t, func(t testing.TB) {
		leaveFirstYear()
		wouldPass = suite.Check(t, suite.WithStalls(h, func() time.Duration { return 0 }), "expiry/calls")
	})
	if r.failed || !strings.Contains(wouldPass, "a write in Release, Renew, ") {
		t.Errorf("in real time, this would pass: %q\n%s", wouldPass, r)
	}
}

// breaksCircuit fails all calls for an hour once half of the last hundred have timed out.
func breaksCircuit() backend.Backend {
	var mu sync.Mutex
	var timeouts []int // the numbers of those calls
	var calls int
	var openUntil time.Time
	return around(memory.New(nil), func(ctx context.Context, c backend.Call) (backend.Reply, error) {
		sleep.For(ctx, time.Millisecond)
		mu.Lock()
		defer mu.Unlock()
		if time.Now().Before(openUntil) {
			return backend.Reply{}, backend.Unavailable(errors.New("the circuit is open"))
		}
		calls++
		if ctx.Err() != nil {
			timeouts = append(timeouts, calls)
		}
		if n := len(timeouts); n >= 50 && calls-timeouts[n-50] < 100 {
			openUntil = time.Now().Add(time.Hour)
		}
		return c.Next(ctx)
	})
}

func TestCancelledCallsOpenNoCircuitBreaker(t *testing.T) {
	h := suite.Harness{Around: synctest.Test, New: func(testing.TB) backend.Backend { return breaksCircuit() }}
	if r := record(t, h, "churn/cancels"); r.failed || r.skipped || r.wouldPass != "" {
		t.Errorf("this would pass: %q\n%s", r.wouldPass, r)
	}
}

func TestCallsThatTakeNoTimeAreNotCancelledInFlight(t *testing.T) {
	if r := record(t, harness(nil), "churn/cancels"); !strings.Contains(r.wouldPass, "no call was cut off in flight") {
		t.Errorf("this would pass: %q\n%s", r.wouldPass, r)
	}
}

func TestStoreThatSweepsLateFollowsItsClock(t *testing.T) {
	h := simulated(defect{})
	h.Late = 2 * time.Second
	move := h.Faults.MoveClock
	h.Faults.MoveClock = func(t testing.TB, b backend.Backend, by time.Duration) {
		if by > 0 && by < time.Hour { // the next sweep is the first to see that time
			time.AfterFunc(h.Late, func() { move(t, b, by) })
			return
		}
		move(t, b, by)
	}
	if r := record(t, h, "clock/back"); r.failed || r.skipped || r.wouldPass != "" {
		t.Errorf("this would pass: %q\n%s", r.wouldPass, r)
	}
}

// slowly is a sound backend whose calls take up to latency each way, on a client with that many connections.
func slowly(latency time.Duration, connections int) suite.Harness {
	return suite.Harness{Around: synctest.Test, New: func(testing.TB) backend.Backend {
		pool := make(pool, connections)
		return around(memory.New(nil), func(ctx context.Context, c backend.Call) (r backend.Reply, err error) {
			if c.Wait {
				return c.Next(ctx)
			}
			err = pool.use(ctx, func() (err error) {
				sleep.For(ctx, rand.N(latency))
				defer sleep.For(ctx, rand.N(latency))
				r, err = c.Next(ctx)
				return err
			})
			return r, err
		})
	}}
}

func TestLoadsOnManyKeysPassSlowStores(t *testing.T) {
	effort.Full(t, "the loads on slow stores")
	inSeconds := harness(func(f *faulty) {
		f.termOf(func(ttl time.Duration) time.Duration {
			return min(time.Until(time.Now().Add(ttl).Truncate(time.Second).Add(time.Second)).Round(time.Millisecond), backend.MaxTTL)
		})
		f.remote()
	})
	inSeconds.Late = time.Second
	for name, h := range map[string]suite.Harness{
		"quick":          slowly(time.Millisecond, 10),
		"one connection": slowly(10*time.Millisecond, 1),
		"far":            slowly(300*time.Millisecond, 10),
		"in seconds":     inSeconds,
	} {
		for range effort.Rounds(10) {
			for _, id := range []string{"expiry/calls", "expiry/retaken", "churn/cancels", "size/waits"} {
				if r := record(t, h, id); r.failed || r.skipped {
					t.Errorf("case %s on a store that is %s:\n%s", id, name, r)
				}
			}
		}
	}
}
