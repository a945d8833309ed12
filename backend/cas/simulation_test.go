package cas_test

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/cas"
	"github.com/distmutex/distmutex/internal/sleep"
	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/mutex"
)

var (
	firstSeed = flag.Uint64("first", 1, "the first seed of TestSimulation")
	seedCount = flag.Uint64("seeds", 0, "how many seeds TestSimulation runs")
)

// TestSimulation runs sessions of package mutex under faults, in virtual time. A seed chooses the
// store, the programs and the faults. The backend's own jitter is not seeded, so a seed that
// failed may need a few runs to fail again.
func TestSimulation(t *testing.T) {
	effort.Full(t, "the simulation of package cas")
	n := *seedCount
	if n == 0 {
		n = uint64(effort.Rounds(150))
	}
	var total eventCounts
	for seed := *firstSeed; seed < *firstSeed+n; seed++ {
		w := simulate(t, seed, nil)
		for _, breach := range w.violations {
			t.Errorf("seed %d: %s", seed, breach)
		}
		total.add(w.eventCounts)
	}
	t.Logf("%+v", total)
	if n >= 12 && min(total.holds, total.lost, total.late, total.repeated, total.swept, total.deleted, total.transfers, total.kills, total.gaveUp, total.shared) == 0 {
		t.Errorf("something never happened: %+v", total)
	}
}

func TestSimulationFindsPlantedFaults(t *testing.T) {
	effort.Long(t, "that the simulation finds planted faults")
	for name, test := range map[string]struct {
		law   string
		plant func(*fakeServer)
	}{
		"conditions are ignored": {"exclusion", func(s *fakeServer) {
			s.acceptsWrongVersion = func(_, key, _ string) bool { return key != cas.ControlKey }
		}},
		"the clock runs far too fast": {"exclusion", func(s *fakeServer) { s.clockResolution, s.clockDrift = fineClockResolution, 20 }},
		"late writes bring old counters back": {"tokens", func(s *fakeServer) {
			s.clockResolution, s.acceptsWrongVersion = 0, func(_, key, _ string) bool { return key != cas.ControlKey }
		}},
		"a record is damaged": {"progress", func(s *fakeServer) { s.put("k0", []byte("?")) }},
	} {
		t.Run(name, func(t *testing.T) {
			for seed := range uint64(40) {
				for _, breach := range simulate(t, seed, test.plant).violations {
					if strings.HasPrefix(breach, test.law) {
						return
					}
				}
			}
			t.Errorf("no seed broke the law of %s", test.law)
		})
	}
}

const (
	simClients = 4
	simTTL     = 3 * time.Second
	simRetain  = time.Minute
)

type eventCounts struct{ holds, lost, late, repeated, swept, deleted, transfers, kills, gaveUp, shared int }

func (t *eventCounts) add(o eventCounts) {
	*t = eventCounts{t.holds + o.holds, t.lost + o.lost, t.late + o.late, t.repeated + o.repeated,
		t.swept + o.swept, t.deleted + o.deleted, t.transfers + o.transfers, t.kills + o.kills, t.gaveUp + o.gaveUp, t.shared + o.shared}
}

// simulation holds the state of one run, for one seed.
type simulation struct {
	t             *testing.T
	server        *fakeServer
	allInterfaces bool
	faultPercent  int // the percentage of requests that each kind of fault hits
	inFlight      sync.WaitGroup

	mu         sync.Mutex
	rng        *rand.Rand
	faultsOver bool
	holds      []*observedHold
	violations []string
	eventCounts
}

// observedHold is a hold as its program saw it.
type observedHold struct {
	key                   string
	token                 backend.Token // zero for a reader
	asked, granted, ended time.Time     // ended is when the program stopped relying on the hold
}

func (w *simulation) withLock(f func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	f()
}

func (w *simulation) randomDuration(d time.Duration) (r time.Duration) {
	w.withLock(func() { r = time.Duration(w.rng.Int64N(int64(d))) })
	return r
}

func (w *simulation) randomInt(n int) int { return int(w.randomDuration(time.Duration(n))) }

func (w *simulation) addViolation(format string, args ...any) {
	w.withLock(func() { w.violations = append(w.violations, fmt.Sprintf(format, args...)) })
}

func simulate(t *testing.T, seed uint64, plant func(*fakeServer)) (w *simulation) {
	synctest.Test(t, func(t *testing.T) {
		w = &simulation{t: t, rng: rand.New(rand.NewPCG(seed, 0)), allInterfaces: seed%4 != 3}
		w.server = newFakeServer([]time.Duration{fineClockResolution, time.Second, 0}[seed%3])
		w.server.supportsSwapEntry = seed%5 < 3
		w.faultPercent = 1 + w.randomInt(6)
		w.server.clockOffset = w.randomDuration(2000*time.Hour) - 1000*time.Hour
		// Stay within the drift that a holder allows for.
		w.server.clockDrift = float64(w.randomInt(19)-9) / 1000
		if plant != nil {
			plant(w.server)
		}
		for round := range 3 {
			w.runRound(round, seed%2 == 0)
			time.Sleep(2 * simRetain) // make the next round sweep
		}
		w.inFlight.Wait()
		w.checkProgress()
		w.checkFairness()
		w.checkHolds()
		w.swept = w.server.deletes
	})
	return w
}

// runRound runs the clients for a while. Meanwhile it either deletes records or sets the store's
// clock back, but not both: the backend does not promise rising tokens if both happen within
// simRetain.
func (w *simulation) runRound(round int, deletes bool) {
	ctx, cancel := context.WithTimeout(context.Background(), 15*time.Second)
	defer cancel()
	var wg sync.WaitGroup
	for range simClients {
		wg.Go(func() {
			for ctx.Err() == nil {
				w.runProcess(ctx, round)
			}
		})
	}
	firstSeen := map[string]time.Time{}
	for sleep.For(ctx, w.randomDuration(time.Second)) {
		back := w.randomDuration(time.Second)
		if deletes {
			w.deleteFreeRecords(firstSeen)
		} else {
			w.server.withLock(func() { w.server.clockOffset -= back })
		}
	}
	wg.Wait()
}

// deleteFreeRecords acts as an operator who deletes the records that have no lease, once the
// store's clock has passed their tokens. It leaves a new record alone for one term plus the margins
// of a coarse clock. Otherwise a client that read the key before the record existed could still
// create the record again, with a token based on that old read.
func (w *simulation) deleteFreeRecords(firstSeen map[string]time.Time) {
	s, n := w.server, 0
	s.withLock(func() {
		for key := range s.records {
			if firstSeen[key].IsZero() {
				firstSeen[key] = time.Now()
			}
			if time.Since(firstSeen[key]) < simTTL+2*time.Second {
				continue
			}
			var token int64
			e := s.entry(key)
			_, rest, _ := strings.Cut(string(e.Data), `"token":`)
			_, _ = fmt.Sscanf(rest, "%d", &token)
			if key != cas.ControlKey && !strings.Contains(rest, `"owner"`) && e.Earliest.UnixMicro() > token {
				delete(s.records, key)
				delete(firstSeen, key)
				n++
			}
		}
	})
	w.withLock(func() { w.deleted += n })
}

// route loses, delays and repeats requests, and loses replies.
func (w *simulation) route(ctx context.Context, r request) error {
	var calm bool
	w.withLock(func() { calm = w.faultsOver })
	later := func(d time.Duration) {
		w.inFlight.Go(func() {
			time.Sleep(d)
			r.apply()
		})
	}
	fate := w.randomInt(100) / w.faultPercent
	if calm {
		fate = -1
	}
	time.Sleep(w.randomDuration(5 * time.Millisecond))
	switch fate {
	case 0: // the request is lost
		w.withLock(func() { w.lost++ })
		return errReset
	case 1: // the reply is lost
		w.withLock(func() { w.lost++ })
		r.apply()
		return errReset
	case 2: // the request arrives after the call has failed, perhaps after a sweep
		w.withLock(func() { w.late++ })
		later(w.randomDuration([]time.Duration{simTTL / 10, 2 * simTTL, 4 * simRetain}[w.randomInt(3)]))
		return errReset
	case 3: // the request arrives twice, and the caller gets the second reply
		w.withLock(func() { w.repeated++ })
		r.apply()
		time.Sleep(w.randomDuration(20 * time.Millisecond))
	case 4: // a copy arrives much later
		w.withLock(func() { w.repeated++ })
		later(10*time.Millisecond + simTTL + w.randomDuration(4*simRetain))
	}
	r.apply()
	back := w.randomDuration(5 * time.Millisecond)
	if fate == 5 { // the reply is slow
		back = w.randomDuration(simTTL)
	}
	if !sleep.For(ctx, back) {
		return ctx.Err()
	}
	return nil
}

// startProcess returns the client and session of a simulated process with a random latency.
func (w *simulation) startProcess(o mutex.Options) (*client, *mutex.Session) {
	oneWay := []time.Duration{0, 0, 10 * ms, 50 * ms}[w.randomInt(4)]
	c := newClient(w.t, w.server, w.allInterfaces, &cas.Options{Retain: simRetain, Timeout: 2 * time.Second, Poll: 20 * time.Millisecond})
	c.setRoute(func(ctx context.Context, r request) error {
		time.Sleep(oneWay)
		defer time.Sleep(oneWay)
		return w.route(ctx, r)
	})
	o.TTL, o.Report = simTTL, func(string, error) {}
	s, err := mutex.NewSession(c, &o)
	if err != nil {
		panic(err)
	}
	return c, s
}

func (w *simulation) stopProcess(c *client, s *mutex.Session) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	_ = s.Close(ctx)
	_ = c.Close(ctx)
}

// runProcess simulates one process from its start until it ends or is killed.
func (w *simulation) runProcess(ctx context.Context, round int) {
	var o mutex.Options
	if w.randomInt(5) == 0 {
		o.MinHold = time.Second
	}
	c, s := w.startProcess(o)
	defer w.stopProcess(c, s)
	ctx, cancel := context.WithTimeout(ctx, time.Second+w.randomDuration(15*time.Second))
	defer cancel()
	if w.randomInt(3) == 0 {
		defer time.AfterFunc(w.randomDuration(10*time.Second), func() {
			c.setRoute(func(context.Context, request) error { return errReset })
			w.withLock(func() { w.kills++ })
			cancel()
		}).Stop()
	}
	var wg sync.WaitGroup
	for range 2 {
		wg.Go(func() {
			for sleep.For(ctx, w.randomDuration(600*time.Millisecond)) {
				w.runRandomOperation(ctx, s, fmt.Sprint("k", []int{0, 0, 1 + round}[w.randomInt(3)]))
			}
		})
	}
	wg.Wait()
}

func (w *simulation) runRandomOperation(ctx context.Context, s *mutex.Session, key string) {
	asked, lock := time.Now(), s.Mutex(key).Hold
	switch w.randomInt(17) {
	case 0:
		if seen, err := s.Inspect(ctx, key); err == nil && seen.Held {
			_ = s.Revoke(ctx, key, seen.Token)
		}
		return
	case 1, 2, 3:
		lock = s.Mutex(key).TryHold
	case 4, 5, 6, 7:
		lock = w.withRandomTimeout(lock)
	case 12, 13:
		lock = s.RWMutex(key).RHold
	case 14:
		lock = s.RWMutex(key).TryRHold
	case 15, 16:
		lock = w.withRandomTimeout(s.RWMutex(key).RHold)
	}
	h, err := lock(ctx)
	if err != nil {
		return
	}
	w.useHold(h, asked)
	var credential mutex.Credential
	if w.randomInt(6) == 0 {
		credential, _, _ = h.Export(ctx, simTTL)
	}
	_ = h.Unlock(ctx)
	if credential == "" {
		return
	}
	asked = time.Now()
	if h, err = s.Import(ctx, credential); err == nil {
		w.withLock(func() { w.transfers++ })
		w.useHold(h, asked)
		_ = h.Unlock(ctx)
	}
}

// withRandomTimeout makes lock give up within two seconds, at a deadline or by a cancellation.
func (w *simulation) withRandomTimeout(lock func(context.Context) (*mutex.Hold, error)) func(context.Context) (*mutex.Hold, error) {
	return func(ctx context.Context) (*mutex.Hold, error) {
		ctx, cancel := []func(time.Duration) lockContextFunc{deadlineAfter, cancelledAfter}[w.randomInt(2)](10*ms + w.randomDuration(2*time.Second))(ctx)
		defer cancel()
		h, err := lock(ctx)
		if err != nil && ctx.Err() != nil {
			w.withLock(func() { w.gaveUp++ })
		}
		return h, err
	}
}

// useHold simulates work under h for a random time, or until h is lost, and records the hold for
// checkHolds.
func (w *simulation) useHold(h *mutex.Hold, asked time.Time) {
	x := &observedHold{key: h.Key(), token: h.Token(), asked: asked, granted: time.Now()}
	select {
	case <-h.Lost():
	case <-time.After(w.randomDuration([]time.Duration{20 * time.Millisecond, 200 * time.Millisecond, simTTL}[w.randomInt(3)])):
	}
	x.ended = time.Now()
	w.withLock(func() { w.holds = append(w.holds, x) })
}

// checkProgress checks that all clients get a lock when the faults are over.
func (w *simulation) checkProgress() {
	w.withLock(func() { w.faultsOver = true })
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	var wg sync.WaitGroup
	for range simClients {
		wg.Go(func() {
			c, s := w.startProcess(mutex.Options{})
			defer w.stopProcess(c, s)
			asked := time.Now()
			h, err := s.Mutex("k0").Hold(ctx)
			if err == nil {
				w.useHold(h, asked)
				err = h.Unlock(ctx)
			}
			if err != nil {
				w.addViolation("progress: %v", err)
			}
		})
	}
	wg.Wait()
}

// checkFairness runs without faults. While impatient processes keep a key busy, it checks that a
// patient process gets that key and holds it for two terms.
func (w *simulation) checkFairness() {
	ctx, cancel := context.WithTimeout(context.Background(), 40*time.Second)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	for range 2 * simClients {
		wg.Go(func() {
			c, s := w.startProcess(mutex.Options{})
			defer w.stopProcess(c, s)
			for ctx.Err() == nil {
				if h, err := w.withRandomTimeout(s.Mutex("k0").Hold)(ctx); err == nil {
					_ = h.Unlock(ctx)
				}
			}
		})
	}
	c, s := w.startProcess(mutex.Options{})
	defer w.stopProcess(c, s)
	time.Sleep(time.Second)
	h, err := s.Mutex("k0").Hold(ctx)
	if err == nil {
		time.Sleep(2 * simTTL)
		err = h.Unlock(ctx)
	}
	if err != nil {
		w.addViolation("fairness: %v", err)
	}
}

func (w *simulation) checkHolds() {
	w.eventCounts.holds = len(w.holds)
	for _, a := range w.holds {
		for _, b := range w.holds {
			switch {
			case a == b || a.key != b.key:
			case !b.granted.Before(a.granted) && b.granted.Before(a.ended):
				if a.token == 0 && b.token == 0 {
					w.shared++
				} else {
					w.addViolation("exclusion: %+v began during %+v", *b, *a)
				}
			case a.token == 0 || b.token == 0:
			case a.token == b.token, a.granted.Before(b.asked) && a.token > b.token:
				w.addViolation("tokens: %+v came after %+v", *b, *a)
			}
		}
	}
}
