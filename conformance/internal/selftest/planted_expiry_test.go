package selftest_test

import (
	"context"
	"errors"
	"flag"
	"fmt"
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

// networkDelay sleeps for the one-way latency of a fast network.
func networkDelay() { time.Sleep(100*time.Microsecond + rand.N(300*time.Microsecond)) }

// addLatency adds network delays to Acquire, Renew and Release.
func (f *faultyBackend) addLatency() {
	acquire, renew, release := f.acquire, f.renew, f.release
	f.acquire = func(ctx context.Context, l backend.Lease) (backend.Lease, error) {
		networkDelay()
		defer networkDelay()
		got, err := acquire(ctx, l)
		return f.recordGrant(got, err), err // record the grant before the reply's delay
	}
	over := func(call func(context.Context, backend.Lease) error) func(context.Context, backend.Lease) error {
		return func(ctx context.Context, l backend.Lease) error {
			networkDelay()
			defer networkDelay()
			return call(ctx, l)
		}
	}
	f.renew, f.release = over(renew), over(release)
}

// holderAfterRace simulates a check-then-act race. If lease l holds its key, the method sleeps for
// a round trip. It returns the lease of an owner that took the key during the sleep, or else l.
func (f *faultyBackend) holderAfterRace(ctx context.Context, l backend.Lease) backend.Lease {
	seen, err := f.Backend.Inspect(ctx, l.Key)
	if err != nil || !seen.Held || f.latestGrant(l.Key).Owner != l.Owner {
		return l
	}
	networkDelay()
	networkDelay()
	if next := f.latestGrant(l.Key); next.Owner != l.Owner {
		return next
	}
	return l
}

// withLatency plants a fault, and adds network delays around it.
func withLatency(fault func(*faultyBackend)) func(*faultyBackend) {
	return func(f *faultyBackend) {
		fault(f)
		f.addLatency()
	}
}

func releasesInTwoSteps(f *faultyBackend) {
	f.release = func(ctx context.Context, l backend.Lease) error {
		return f.Backend.Release(ctx, f.holderAfterRace(ctx, l))
	}
}

// racyForReaders makes call non-atomic for shared leases: it checks the holder, then writes.
func (f *faultyBackend) racyForReaders(call func(context.Context, backend.Lease) error) func(context.Context, backend.Lease) error {
	return func(ctx context.Context, l backend.Lease) error {
		if l.Reader {
			l = f.holderAfterRace(ctx, l)
		}
		return call(ctx, l)
	}
}

var expiryFaults = []plantedFault{
	{fault: "a Release that reads the owner and then deletes", id: "expiry/calls", plant: withLatency(releasesInTwoSteps)},
	{fault: "a Release that finds the last reader and then deletes", id: "expiry/calls", plant: withLatency(func(f *faultyBackend) {
		f.release = f.racyForReaders(f.release)
	})},
	{fault: "a Renew that finds the reader and then sets the expiry", id: "expiry/calls", plant: withLatency(func(f *faultyBackend) {
		f.renew = f.racyForReaders(f.renew)
	})},
	{fault: "a Renew that reads the owner and then sets the expiry", id: "expiry/calls", plant: withLatency(func(f *faultyBackend) {
		f.renew = func(ctx context.Context, l backend.Lease) error {
			return f.Backend.Renew(ctx, f.holderAfterRace(ctx, l))
		}
	})},
	{fault: "a repeated Acquire that reads the owner and then sets the expiry", id: "expiry/calls", plant: withLatency(func(f *faultyBackend) {
		f.acquire = func(ctx context.Context, l backend.Lease) (backend.Lease, error) {
			if f.holderAfterRace(ctx, l).Owner != l.Owner {
				return l, nil
			}
			return f.Backend.Acquire(ctx, l)
		}
	})},
	{fault: "a Transfer that reads the owner and then writes", id: "expiry/calls", plant: withLatency(func(f *faultyBackend) {
		f.transfer = func(ctx context.Context, from, to backend.Lease) (backend.Lease, error) {
			networkDelay()
			return f.Backend.Transfer(ctx, f.holderAfterRace(ctx, from), to)
		}
	})},
	{fault: "a Park that reads the owner and then writes", id: "expiry/calls", plant: withLatency(func(f *faultyBackend) {
		f.park = func(ctx context.Context, l backend.Lease, d time.Duration, by backend.Holder) error {
			networkDelay()
			return f.Backend.Park(ctx, f.holderAfterRace(ctx, l), d, by)
		}
	})},
	{fault: "a Revoke that reads the token and then writes", id: "expiry/calls", plant: withLatency(func(f *faultyBackend) {
		f.revoke = func(ctx context.Context, key string, token backend.Token) (time.Duration, error) {
			networkDelay()
			if l := f.latestGrant(key); l.Token == token {
				token = f.holderAfterRace(ctx, l).Token
			}
			return f.Backend.Revoke(ctx, key, token)
		}
	})},
	{fault: "a Describe that reads the owner and then writes", id: "expiry/calls", plant: withLatency(func(f *faultyBackend) {
		f.describe = func(ctx context.Context, l backend.Lease, by backend.Holder) error {
			networkDelay()
			return f.Backend.Describe(ctx, f.holderAfterRace(ctx, l), by)
		}
	})},
	{fault: "a cleaner that does not look again", id: "expiry/retaken", plant: withLatency(cleansEvery(10*time.Second, 1))},
	{fault: "a cleaner that deletes in one batch", id: "expiry/retaken", plant: withLatency(cleansEvery(10*time.Second, 1000))},
	{fault: "a refused Acquire that arms a timer", id: "acquire/refused-term", plant: armsTimerOnRefusal},
	{fault: "a cancelled call that keeps its connection", id: "churn/cancels", plant: func(f *faultyBackend) {
		f.addLatency()
		pool := make(connPool, 160)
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
	{fault: "a table of waiters that evicts a lease", id: "size/waits", plant: func(f *faultyBackend) {
		f.wait = func(ctx context.Context, l backend.Lease) (backend.Lease, error) {
			if f.isNthCall(256) {
				_ = f.Backend.Release(ctx, f.latestGrant(l.Key))
			}
			return f.Backend.Wait(ctx, l)
		}
	}},
}

// cleansEvery plants a cleaner that lists the keys whose leases have expired since its last run,
// and then frees them in batches of the given size.
func cleansEvery(period time.Duration, size int) func(*faultyBackend) {
	return func(f *faultyBackend) {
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
					networkDelay()
					networkDelay()
					for _, key := range batch {
						_ = f.Backend.Release(ctx, f.latestGrant(key))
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

func armsTimerOnRefusal(f *faultyBackend) {
	f.acquire = func(ctx context.Context, want backend.Lease) (backend.Lease, error) {
		got, err := f.Backend.Acquire(ctx, want)
		if errors.Is(err, backend.ErrHeld) {
			holder := f.latestGrant(want.Key)
			time.AfterFunc(want.TTL, func() { _ = f.Backend.Release(context.Background(), holder) })
		}
		return got, err
	}
}

// connPool simulates a connection pool. The channel has one element per connection in use.
type connPool chan struct{}

func (p connPool) use(ctx context.Context, call func() error) error {
	select {
	case p <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}
	defer func() { <-p }()
	return call()
}

// useFor validates the lease, runs call on a pooled connection, and adds the key to any error.
func (p connPool) useFor(ctx context.Context, op string, l backend.Lease, call func() error) error {
	if err := l.Validate(); err != nil {
		return err
	}
	return backend.WrapError(ctx, op, l.Key, "", p.use(ctx, call))
}

func (p connPool) leakOnCancel(ctx context.Context, call func() error) error {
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

// waitsExhaustPool plants a bug: each Wait occupies a connection of the pool that Renew uses.
func waitsExhaustPool(f *faultyBackend) {
	pool := make(connPool, 160)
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
	guestHarnesses["remote"] = faultyHarness((*faultyBackend).addLatency)
	guestHarnesses["waits in its pool"] = faultyHarness(waitsExhaustPool)
	guestHarnesses["whole and remote"] = wholeAndRemoteHarness()
	monotonic := wholeAndRemoteHarness()
	monotonic.Faults.MoveClock = func(testing.TB, backend.Backend, time.Duration) {}
	guestHarnesses["monotonic"] = monotonic
}

// wholeAndRemoteHarness has followed all next steps: it has every fault, and its requests take time.
func wholeAndRemoteHarness() suite.Harness {
	h := slowBackendHarness(time.Millisecond)
	h.Faults.Minority, h.Faults.NotApplicable = nil, []string{"Minority"}
	return h
}

// The report must name the bugs that the run could have missed. Checking that needs a full run.
func TestReportListsBugsThatItCouldHaveMissed(t *testing.T) {
	effort.Full(t, "the suite's report")
	const (
		tooFew  = "a read and then a write in Release, Renew, Acquire, "
		warning = "WARNING 300 calls of Wait kept their client's Renew from the store"
		latency = "let each request to a simulated or in-process store take a random time"
	)
	gaps := []string{"IN PART", "NOT CHECKED", "next step", "would pass", "WARNING"}
	for name, want := range map[string]struct{ says, omits []string }{
		"sound":             {[]string{tooFew, "a lease that a restart loses", "a cleaner"}, []string{"WARNING", "cancelled calls", "a client's clock"}},
		"remote":            {nil, []string{"a write in Release", "a cleaner", "WARNING"}},
		"waits in its pool": {[]string{warning, "with_1_WARNING"}, nil},
		"whole":             {[]string{latency}, []string{"Faults", "a restart"}},
		"whole and remote":  {[]string{"KEPT 1 exclusion", "KEPT 3 ownership"}, append(gaps, "did not follow")},
		"monotonic":         {[]string{"KEPT 1 exclusion", "KEPT 2 validity", "longest terms checked up to"}, gaps},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			out, passed := runSuiteInChild(t, name)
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

// recordInRealTime runs one case on a fake clock that the suite takes as real, with go test's flags
// for -short and -parallel.
func recordInRealTime(t *testing.T, h suite.Harness, id string, short bool, parallel int) (r *recorder) {
	for name, value := range map[string]any{"test.short": short, "test.parallel": parallel} {
		f := flag.Lookup(name).Value
		defer f.Set(f.String())
		if err := f.Set(fmt.Sprint(value)); err != nil {
			t.Fatal(err)
		}
	}
	var wouldPass string
	r = recordRun(t, func(t testing.TB) {
		disguiseFakeClock()
		wouldPass = suite.Check(t, suite.WithStalls(h, func() time.Duration { return 0 }), id)
	})
	r.blindSpot = wouldPass
	return r
}

// endsTermsOnWholeSeconds adds network delays, and makes the store end terms at its timer's ticks.
func endsTermsOnWholeSeconds(f *faultyBackend) {
	f.rewriteStoredTTL(endingOnWholeSeconds)
	f.addLatency()
}

func TestCallsComeNearTheEndOfATermOnALateStore(t *testing.T) {
	for name, plant := range map[string]func(*faultyBackend){"sound": nil, "not atomic": releasesInTwoSteps} {
		h := faultyHarness(func(f *faultyBackend) {
			if plant != nil {
				plant(f)
			}
			endsTermsOnWholeSeconds(f)
		})
		h.Term, h.Late = time.Second, 2*time.Second
		h.New = onlyBasicCalls(h.New)
		if r := recordInRealTime(t, h, "expiry/calls", false, 2); r.failed != (plant != nil) || r.skipped {
			t.Errorf("a backend that is %s failed: %v\n%s", name, r.failed, r)
		}
	}
}

// sweepingHarness makes correct backends that free keys once per period.
func sweepingHarness(period, late time.Duration) suite.Harness {
	h := faultyHarness(withLatency(func(f *faultyBackend) {
		f.rewriteStoredTTL(func(ttl time.Duration) time.Duration {
			return min(time.Until(time.Now().Add(ttl).Truncate(period).Add(period)).Round(time.Millisecond), backend.MaxTTL)
		})
	}))
	h.New, h.Late = onlyBasicCalls(h.New), late
	return h
}

func TestCallsComeNearTheEndOfATermOnAStoreThatSweeps(t *testing.T) {
	const ms = time.Millisecond
	for _, c := range []struct{ period, late time.Duration }{
		{700 * ms, 700 * ms}, {1500 * ms, 1500 * ms}, {2000 * ms, 2000 * ms}, {1000 * ms, 1000 * ms}, {1000 * ms, 1100 * ms}, {1000 * ms, 2000 * ms},
	} {
		// The search is random, and now and then ends with too few calls.
		var r *recorder
		for try := 0; try < 3 && (r == nil || !r.failed && r.blindSpot != ""); try++ {
			r = recordCase(t, sweepingHarness(c.period, c.late), "expiry/calls")
		}
		if r.failed || r.skipped || r.blindSpot != "" {
			t.Errorf("with a sweep every %v and a Late of %v, this would pass: %q\n%s", c.period, c.late, r.blindSpot, r)
		}
	}
}

// onlyBasicCalls hides the optional interfaces of the backends that open returns.
func onlyBasicCalls(open func(testing.TB) backend.Backend) func(testing.TB) backend.Backend {
	return func(t testing.TB) backend.Backend { return struct{ backend.Backend }{open(t)} }
}

// lateAtFirstHarness makes correct backends that end terms up to 2 s late while they are young.
// Hardly a call comes near the end of a term in that time.
func lateAtFirstHarness(young time.Duration) suite.Harness {
	h := faultyHarness(func(f *faultyBackend) {
		began := time.Now()
		f.rewriteStoredTTL(func(ttl time.Duration) time.Duration {
			if time.Since(began) < young {
				ttl += rand.N(2 * time.Second)
			}
			return ttl
		})
		f.addLatency()
	})
	h.New = onlyBasicCalls(h.New)
	return h
}

func TestMethodsThatLackCallsGetFurtherRounds(t *testing.T) {
	for name, c := range map[string]struct {
		young        time.Duration
		short, lacks bool
	}{
		"erratic for 8 s":              {young: 8 * time.Second},
		"erratic for 8 s, with -short": {young: 8 * time.Second, short: true, lacks: true},
	} {
		r := recordInRealTime(t, lateAtFirstHarness(c.young), "expiry/calls", c.short, 2)
		if r.failed || r.skipped || strings.Contains(r.blindSpot, "too few calls") != c.lacks {
			t.Errorf("on a store that is %s, this would pass: %q\n%s", name, r.blindSpot, r)
		}
	}
}

// A quorum may have no definite answer to a call that meets the end of a term, or refuse it slowly.
func TestRoundsGoOnBesideCallsWithoutAQuickAnswer(t *testing.T) {
	for name, plant := range map[string]func(*faultyBackend){
		"no answer": func(f *faultyBackend) {
			began := time.Now()
			f.renew = func(ctx context.Context, held backend.Lease) error {
				if time.Since(began) < 700*time.Millisecond {
					return backend.ErrUnavailable
				}
				return f.Backend.Renew(ctx, held)
			}
		},
		"slow refusal": func(f *faultyBackend) {
			f.onRenewLost(func(_ context.Context, _ backend.Lease, lost error) error {
				time.Sleep(time.Second)
				return lost
			})
		},
	} {
		h := faultyHarness(withLatency(plant))
		h.New = onlyBasicCalls(h.New)
		if r := recordInRealTime(t, h, "expiry/calls", false, 2); r.failed || r.skipped || r.blindSpot != "" {
			t.Errorf("%s: this would pass: %q\n%s", name, r.blindSpot, r)
		}
	}
}

// A store may refuse the holder some time before it admits a rival, as one with a coarse clock does.
func TestCallsComeNearTheEndOfATermThatARivalSeesLater(t *testing.T) {
	h := faultyHarness(func(f *faultyBackend) {
		f.rewriteStoredTTL(func(ttl time.Duration) time.Duration { return ttl + 100*time.Millisecond })
		renew := f.renew
		f.renew = func(ctx context.Context, held backend.Lease) error {
			if granted := f.latestGrant(held.Key); time.Since(granted.Start) > granted.TTL {
				return lostError("renew", held)
			}
			return renew(ctx, held)
		}
		f.addLatency()
	})
	h.Late = 100 * time.Millisecond
	h.New = onlyBasicCalls(h.New)
	if r := recordInRealTime(t, h, "expiry/calls", false, 2); r.failed || r.skipped || r.blindSpot != "" {
		t.Errorf("this would pass: %q\n%s", r.blindSpot, r)
	}
}

func TestCleanerIsFoundInRealTime(t *testing.T) {
	careless := faultyHarness(withLatency(cleansEvery(3*time.Second, 1)))
	for _, late := range []time.Duration{0, 4 * time.Second} {
		careless.Late = late
		if r := recordInRealTime(t, careless, "expiry/retaken", false, 2); !r.failed {
			t.Errorf("with a Late of %v, a cleaner that does not look again passes\n%s", late, r)
		}
	}
	for _, latency := range []time.Duration{time.Millisecond, 100 * time.Millisecond} {
		if r := recordInRealTime(t, slowHarness(latency, 1), "expiry/retaken", false, 2); r.failed || r.skipped || r.blindSpot != "" {
			t.Errorf("at %v on one connection, this would pass: %q\n%s", latency, r.blindSpot, r)
		}
	}
	for _, r := range []*recorder{
		recordInRealTime(t, careless, "expiry/retaken", true, 2),
		recordInRealTime(t, careless, "expiry/retaken", false, 1),
	} {
		if !strings.Contains(r.String(), "not checked: set -parallel to 2 or more and leave out -short") {
			t.Errorf("with -short or -parallel 1, want the case unchecked\n%s", r)
		}
	}
}

func TestWatchCountsOnlyKeysThatAreTakenAgain(t *testing.T) {
	long := faultyHarness(withLatency(func(f *faultyBackend) {
		f.acquire = func(ctx context.Context, want backend.Lease) (backend.Lease, error) {
			retaken := f.latestGrant(want.Key).Owner != ""
			got, err := f.Backend.Acquire(ctx, want)
			if retaken && err == nil {
				_ = f.Backend.Release(ctx, got)
			}
			return got, err
		}
	}))
	long.Term = 15 * time.Second
	if r := recordInRealTime(t, long, "expiry/retaken", false, 2); !r.failed {
		t.Errorf("with a term of 15 s, a store that frees each retaken key passes\n%s", r)
	}
	late := faultyHarness(withLatency(func(f *faultyBackend) {
		f.rewriteStoredTTL(func(ttl time.Duration) time.Duration { return ttl + 80*time.Second })
	}))
	late.Term, late.Late = 10*time.Second, 80*time.Second
	if r := recordCase(t, late, "expiry/retaken"); r.failed || !strings.Contains(r.String(), "for less than 10s") {
		t.Errorf("no key was taken again, so want the case unchecked\n%s", r)
	}
}

func TestWatchThatEndsEarlyIsNotChecked(t *testing.T) {
	h := faultyHarness(func(f *faultyBackend) {
		began := time.Now()
		f.acquire = func(ctx context.Context, want backend.Lease) (backend.Lease, error) {
			if time.Since(began) > 8*time.Second {
				return backend.Lease{}, backend.ErrUnavailable
			}
			return f.Backend.Acquire(ctx, want)
		}
		f.addLatency()
	})
	if r := recordInRealTime(t, h, "expiry/retaken", false, 2); r.failed || !strings.Contains(r.String(), "for less than 10s") {
		t.Errorf("want the case unchecked\n%s", r)
	}
}

// newCircuitBreaker returns a backend that fails for an hour once 50 of 100 calls have timed out.
func newCircuitBreaker() backend.Backend {
	var mu sync.Mutex
	var timeouts []int // the sequence numbers of the calls that timed out
	var calls int
	var openUntil time.Time
	return withAroundHook(memory.New(nil), func(ctx context.Context, c backend.Call) (backend.Reply, error) {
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
	h := suite.Harness{Around: synctest.Test, New: func(testing.TB) backend.Backend { return newCircuitBreaker() }}
	if r := recordCase(t, h, "churn/cancels"); r.failed || r.skipped || r.blindSpot != "" {
		t.Errorf("this would pass: %q\n%s", r.blindSpot, r)
	}
}

func TestCallsThatTakeNoTimeAreNotCancelledInFlight(t *testing.T) {
	if r := recordCase(t, faultyHarness(nil), "churn/cancels"); !strings.Contains(r.blindSpot, "no call was cut off in flight") {
		t.Errorf("this would pass: %q\n%s", r.blindSpot, r)
	}
}

// withClockLag makes h's store notice each advance of its clock late, as if at its next sweep. It
// notices the first advance after firstLag, and the others shortly before h.Late.
func withClockLag(h suite.Harness, firstLag time.Duration) suite.Harness {
	move, lag := h.Faults.MoveClock, firstLag
	h.Faults.MoveClock = func(t testing.TB, b backend.Backend, by time.Duration) {
		if by > 0 && lag > 0 {
			time.AfterFunc(lag, func() { move(t, b, by) })
		} else {
			move(t, b, by)
		}
		lag = h.Late * 9 / 10
	}
	return h
}

func TestLongTermsAreCheckedOnAStoreThatNoticesItsClockLate(t *testing.T) {
	const ms = time.Millisecond
	for name, maxRowAge := range map[string]time.Duration{"sound": 0, "ends long terms early": 23 * time.Hour} {
		for _, c := range []struct{ late, firstLag time.Duration }{{2000 * ms, 1800 * ms}, {2000 * ms, 0}, {300 * ms, 270 * ms}} {
			h := simHarness(simDefect{maxRowAge: maxRowAge})
			h.Late = c.late
			if r := recordInRealTime(t, withClockLag(h, c.firstLag), "longest/term", false, 2); r.failed != (maxRowAge > 0) || r.skipped {
				t.Errorf("with a Late of %v and a first lag of %v, the store %q failed: %v\n%s", c.late, c.firstLag, name, r.failed, r)
			}
		}
	}
}

func TestRunFindsOutOnceThatAStoreNoticesItsClockLate(t *testing.T) {
	h := suite.WithStalls(simHarness(simDefect{}), func() time.Duration { return 0 })
	h.Around, h.Late = nil, 5*time.Second
	recordRun(t, func(t testing.TB) { h, _ = suite.Forecast(t, h) })
	h = withClockLag(h, h.Late*9/10)
	timeOfCase(t, h, "longest/idle")
	if took := timeOfCase(t, h, "longest/hold"); took > h.Late*3/2 {
		t.Errorf("the second case took %v", took)
	}
}

func TestLongTermsAreCheckedOnAStoreThatDoublesTerms(t *testing.T) {
	h := simHarness(simDefect{maxRowAge: 23 * time.Hour, doublesTerms: true})
	if r := recordInRealTime(t, h, "longest/term", false, 2); !strings.Contains(r.String(), "promised the key for 24h") {
		t.Errorf("a store that ends long terms early is not found\n%s", r)
	}
}

// slowHarness makes correct backends with a connection pool. latency is the longest one-way delay.
func slowHarness(latency time.Duration, connections int) suite.Harness {
	return suite.Harness{Around: synctest.Test, New: func(testing.TB) backend.Backend {
		pool := make(connPool, connections)
		return withAroundHook(memory.New(nil), func(ctx context.Context, c backend.Call) (r backend.Reply, err error) {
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

func TestSlowStoresPassTheLoadCases(t *testing.T) {
	effort.Full(t, "the loads on slow stores")
	inSeconds := faultyHarness(endsTermsOnWholeSeconds)
	inSeconds.Late = time.Second
	for name, h := range map[string]suite.Harness{
		"quick":          slowHarness(time.Millisecond, 10),
		"one connection": slowHarness(10*time.Millisecond, 1),
		"far":            slowHarness(300*time.Millisecond, 10),
		"in seconds":     inSeconds,
	} {
		for range effort.Rounds(10) {
			for _, id := range []string{"expiry/calls", "expiry/retaken", "churn/cancels", "size/waits"} {
				if r := recordCase(t, h, id); r.failed || r.skipped {
					t.Errorf("case %s on a store that is %s:\n%s", id, name, r)
				}
			}
		}
	}
}
