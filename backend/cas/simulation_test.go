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
	seeds     = flag.Uint64("seeds", 0, "how many seeds TestSimulation runs")
)

// TestSimulation runs sessions of package mutex under faults, in virtual time. A seed chooses the
// store, the programs and the faults. The backend's own jitter is not seeded, so a seed that
// failed may need a few runs to fail again.
func TestSimulation(t *testing.T) {
	effort.Full(t, "the simulation of package cas")
	n := *seeds
	if n == 0 {
		n = uint64(effort.Rounds(150))
	}
	var total tally
	for seed := *firstSeed; seed < *firstSeed+n; seed++ {
		w := simulate(t, seed, nil)
		for _, breach := range w.breaches {
			t.Errorf("seed %d: %s", seed, breach)
		}
		total.add(w.tally)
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
		plant func(*server)
	}{
		"conditions are ignored": {"exclusion", func(s *server) {
			s.accepts = func(_, key, _ string) bool { return key != cas.ControlKey }
		}},
		"the clock runs far too fast": {"exclusion", func(s *server) { s.tick, s.rate = exact, 20 }},
		"late writes bring old counters back": {"tokens", func(s *server) {
			s.tick, s.accepts = 0, func(_, key, _ string) bool { return key != cas.ControlKey }
		}},
		"a record is damaged": {"progress", func(s *server) { s.put("k0", []byte("?")) }},
	} {
		t.Run(name, func(t *testing.T) {
			for seed := range uint64(40) {
				for _, breach := range simulate(t, seed, test.plant).breaches {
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

type tally struct{ holds, lost, late, repeated, swept, deleted, transfers, kills, gaveUp, shared int }

func (t *tally) add(o tally) {
	*t = tally{t.holds + o.holds, t.lost + o.lost, t.late + o.late, t.repeated + o.repeated,
		t.swept + o.swept, t.deleted + o.deleted, t.transfers + o.transfers, t.kills + o.kills, t.gaveUp + o.gaveUp, t.shared + o.shared}
}

// world is one run.
type world struct {
	t        *testing.T
	server   *server
	full     bool
	faults   int // percent of requests, for each kind of fault
	inFlight sync.WaitGroup

	mu       sync.Mutex
	rng      *rand.Rand
	calm     bool // the faults are over
	holds    []*held
	breaches []string
	tally
}

// held is a hold as its program saw it.
type held struct {
	key                  string
	token                backend.Token // zero for a reader
	asked, granted, over time.Time     // over is when the program stopped relying on it
}

func (w *world) note(f func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	f()
}

func (w *world) below(d time.Duration) (r time.Duration) {
	w.note(func() { r = time.Duration(w.rng.Int64N(int64(d))) })
	return r
}

func (w *world) pick(n int) int { return int(w.below(time.Duration(n))) }

func (w *world) breach(format string, args ...any) {
	w.note(func() { w.breaches = append(w.breaches, fmt.Sprintf(format, args...)) })
}

func simulate(t *testing.T, seed uint64, plant func(*server)) (w *world) {
	synctest.Test(t, func(t *testing.T) {
		w = &world{t: t, rng: rand.New(rand.NewPCG(seed, 0)), full: seed%4 != 3}
		w.server = newServer([]time.Duration{exact, time.Second, 0}[seed%3])
		w.server.swapsEntries = seed%5 < 3
		w.faults = 1 + w.pick(6)
		w.server.offset = w.below(2000*time.Hour) - 1000*time.Hour
		w.server.rate = float64(w.pick(19)-9) / 1000 // within the drift that a holder allows for
		if plant != nil {
			plant(w.server)
		}
		for round := range 3 {
			w.round(round, seed%2 == 0)
			time.Sleep(2 * simRetain) // so that the next round sweeps
		}
		w.inFlight.Wait()
		w.checkProgress()
		w.checkFairness()
		w.checkHolds()
		w.swept = w.server.deletes
	})
	return w
}

// round runs the clients for a while. It either deletes records or sets the store's clock back:
// tokens are not promised to rise if both happen within simRetain.
func (w *world) round(round int, deletes bool) {
	ctx, cancel := context.WithTimeout(context.Background(), 15*time.Second)
	defer cancel()
	var wg sync.WaitGroup
	for range simClients {
		wg.Go(func() {
			for ctx.Err() == nil {
				w.process(ctx, round)
			}
		})
	}
	firstSeen := map[string]time.Time{}
	for sleep.For(ctx, w.below(time.Second)) {
		back := w.below(time.Second)
		if deletes {
			w.deleteFreeRecords(firstSeen)
		} else {
			w.server.with(func() { w.server.offset -= back })
		}
	}
	wg.Wait()
}

// deleteFreeRecords is an operator who deletes records without a lease, once the store's clock has
// passed their counters. It spares a record for its first term and the margins of a coarse clock:
// a client that has read its absence could still create it again, with a token from that read.
func (w *world) deleteFreeRecords(firstSeen map[string]time.Time) {
	s, n := w.server, 0
	s.with(func() {
		for key := range s.rows {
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
				delete(s.rows, key)
				delete(firstSeen, key)
				n++
			}
		}
	})
	w.note(func() { w.deleted += n })
}

// route loses, delays and repeats requests, and loses replies.
func (w *world) route(ctx context.Context, r request) error {
	var calm bool
	w.note(func() { calm = w.calm })
	later := func(d time.Duration) {
		w.inFlight.Go(func() {
			time.Sleep(d)
			r.apply()
		})
	}
	fate := w.pick(100) / w.faults
	if calm {
		fate = -1
	}
	time.Sleep(w.below(5 * time.Millisecond))
	switch fate {
	case 0: // the request is lost
		w.note(func() { w.lost++ })
		return errReset
	case 1: // the reply is lost
		w.note(func() { w.lost++ })
		r.apply()
		return errReset
	case 2: // it arrives after the call has failed, perhaps after a sweep
		w.note(func() { w.late++ })
		later(w.below([]time.Duration{simTTL / 10, 2 * simTTL, 4 * simRetain}[w.pick(3)]))
		return errReset
	case 3: // it arrives twice, and the caller gets the second reply
		w.note(func() { w.repeated++ })
		r.apply()
		time.Sleep(w.below(20 * time.Millisecond))
	case 4: // a copy arrives much later
		w.note(func() { w.repeated++ })
		later(10*time.Millisecond + simTTL + w.below(4*simRetain))
	}
	r.apply()
	back := w.below(5 * time.Millisecond)
	if fate == 5 { // the reply is slow
		back = w.below(simTTL)
	}
	if !sleep.For(ctx, back) {
		return ctx.Err()
	}
	return nil
}

// start returns a process at a random distance from the store.
func (w *world) start(o mutex.Options) (*client, *mutex.Session) {
	oneWay := []time.Duration{0, 0, 10 * ms, 50 * ms}[w.pick(4)]
	c := connect(w.t, w.server, w.full, &cas.Options{Retain: simRetain, Timeout: 2 * time.Second, Poll: 20 * time.Millisecond})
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

func (w *world) stop(c *client, s *mutex.Session) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	_ = s.Close(ctx)
	_ = c.Close(ctx)
}

// process is one process from its start until it ends or is killed.
func (w *world) process(ctx context.Context, round int) {
	var o mutex.Options
	if w.pick(5) == 0 {
		o.MinHold = time.Second
	}
	c, s := w.start(o)
	defer w.stop(c, s)
	ctx, cancel := context.WithTimeout(ctx, time.Second+w.below(15*time.Second))
	defer cancel()
	if w.pick(3) == 0 {
		defer time.AfterFunc(w.below(10*time.Second), func() {
			c.setRoute(func(context.Context, request) error { return errReset })
			w.note(func() { w.kills++ })
			cancel()
		}).Stop()
	}
	var wg sync.WaitGroup
	for range 2 {
		wg.Go(func() {
			for sleep.For(ctx, w.below(600*time.Millisecond)) {
				w.work(ctx, s, fmt.Sprint("k", []int{0, 0, 1 + round}[w.pick(3)]))
			}
		})
	}
	wg.Wait()
}

func (w *world) work(ctx context.Context, s *mutex.Session, key string) {
	asked, lock := time.Now(), s.Mutex(key).Hold
	switch w.pick(17) {
	case 0:
		if seen, err := s.Inspect(ctx, key); err == nil && seen.Held {
			_ = s.Revoke(ctx, key, seen.Token)
		}
		return
	case 1, 2, 3:
		lock = s.Mutex(key).TryHold
	case 4, 5, 6, 7:
		lock = w.impatient(lock)
	case 12, 13:
		lock = s.RWMutex(key).RHold
	case 14:
		lock = s.RWMutex(key).TryRHold
	case 15, 16:
		lock = w.impatient(s.RWMutex(key).RHold)
	}
	h, err := lock(ctx)
	if err != nil {
		return
	}
	w.use(h, asked)
	var credential mutex.Credential
	if w.pick(6) == 0 {
		credential, _, _ = h.Export(ctx, simTTL)
	}
	_ = h.Unlock(ctx)
	if credential == "" {
		return
	}
	asked = time.Now()
	if h, err = s.Import(ctx, credential); err == nil {
		w.note(func() { w.transfers++ })
		w.use(h, asked)
		_ = h.Unlock(ctx)
	}
}

// impatient makes lock give up within two seconds, at a deadline or by a cancellation.
func (w *world) impatient(lock func(context.Context) (*mutex.Hold, error)) func(context.Context) (*mutex.Hold, error) {
	return func(ctx context.Context) (*mutex.Hold, error) {
		ctx, cancel := []func(time.Duration) patience{deadline, cancelledAfter}[w.pick(2)](10*ms + w.below(2*time.Second))(ctx)
		defer cancel()
		h, err := lock(ctx)
		if err != nil && ctx.Err() != nil {
			w.note(func() { w.gaveUp++ })
		}
		return h, err
	}
}

// use relies on a hold for a while, or until it is lost.
func (w *world) use(h *mutex.Hold, asked time.Time) {
	x := &held{key: h.Key(), token: h.Token(), asked: asked, granted: time.Now()}
	select {
	case <-h.Lost():
	case <-time.After(w.below([]time.Duration{20 * time.Millisecond, 200 * time.Millisecond, simTTL}[w.pick(3)])):
	}
	x.over = time.Now()
	w.note(func() { w.holds = append(w.holds, x) })
}

// checkProgress checks that all clients get a lock when the faults are over.
func (w *world) checkProgress() {
	w.note(func() { w.calm = true })
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	var wg sync.WaitGroup
	for range simClients {
		wg.Go(func() {
			c, s := w.start(mutex.Options{})
			defer w.stop(c, s)
			asked := time.Now()
			h, err := s.Mutex("k0").Hold(ctx)
			if err == nil {
				w.use(h, asked)
				err = h.Unlock(ctx)
			}
			if err != nil {
				w.breach("progress: %v", err)
			}
		})
	}
	wg.Wait()
}

// checkFairness checks, without faults, that a patient process gets a key that impatient ones keep
// busy, and keeps it for two terms.
func (w *world) checkFairness() {
	ctx, cancel := context.WithTimeout(context.Background(), 40*time.Second)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	for range 2 * simClients {
		wg.Go(func() {
			c, s := w.start(mutex.Options{})
			defer w.stop(c, s)
			for ctx.Err() == nil {
				if h, err := w.impatient(s.Mutex("k0").Hold)(ctx); err == nil {
					_ = h.Unlock(ctx)
				}
			}
		})
	}
	c, s := w.start(mutex.Options{})
	defer w.stop(c, s)
	time.Sleep(time.Second)
	h, err := s.Mutex("k0").Hold(ctx)
	if err == nil {
		time.Sleep(2 * simTTL)
		err = h.Unlock(ctx)
	}
	if err != nil {
		w.breach("fairness: %v", err)
	}
}

func (w *world) checkHolds() {
	w.tally.holds = len(w.holds)
	for _, a := range w.holds {
		for _, b := range w.holds {
			switch {
			case a == b || a.key != b.key:
			case !b.granted.Before(a.granted) && b.granted.Before(a.over):
				if a.token == 0 && b.token == 0 {
					w.shared++
				} else {
					w.breach("exclusion: %+v began during %+v", *b, *a)
				}
			case a.token == 0 || b.token == 0:
			case a.token == b.token, a.granted.Before(b.asked) && a.token > b.token:
				w.breach("tokens: %+v came after %+v", *b, *a)
			}
		}
	}
}
