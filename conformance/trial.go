package conformance

import (
	"context"
	crand "crypto/rand"
	"hash/fnv"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/bypass"
)

const (
	long   = 20 * time.Second       // a term that does not pass while a case runs; less where the backend takes less
	short  = 200 * time.Millisecond // a term that has to pass
	soon   = 3 * time.Second        // a prompt call takes less, even on a very busy machine
	budget = 60 * time.Second       // no case waits much longer, whatever the backend does
)

// trial is one run of a case: two clients of the store, and a key. Its methods make the calls of the
// basic contract. All calls for one owner go through one client, which keeps them in order.
type trial struct {
	*referee
	b, peer backend.Backend
	ctx     context.Context // ends with the budget, or with the case
	cancel  context.CancelFunc
	key     string    // unique to this run; only the cases about keys use odd characters
	began   time.Time // before the clients were made

	// The steps of the cases that need more than the basic contract.
	terms    termSteps
	faults   *faultSteps
	waiters  waiterSteps
	readers  readerSteps
	batches  batchSteps
	parks    parkSteps
	operator operatorSteps

	unfenced    bool
	long        time.Duration // the constant, or the backend's largest term if that is less
	short, late time.Duration
	slack       time.Duration // added to late in the scenario that runs

	instead    sync.Map // maps an owner that met a split vote to the owner that replaced it
	history    history
	background sync.WaitGroup // the goroutines that still use the trial
	atEnd      []func()       // ends the faults and clients that a failed case leaves behind

	seen observations

	mu     sync.Mutex
	owners []string        // all that were drawn
	asked  []backend.Lease // what may have been granted
}

func newTrial(tb testing.TB, h Harness, c check) *trial {
	began := time.Now()
	raw := h.New(tb)
	if raw == nil {
		tb.Fatalf("Harness.New returned nil, want a client of the backend")
	}
	t := &trial{
		referee:  &referee{TB: tb, check: c, h: h, out: newOutput(tb), number: 1},
		key:      "conformance:" + strings.ReplaceAll(c.id, "/", "-") + ":" + crand.Text(),
		began:    began,
		unfenced: h.Unfenced,
		late:     h.Late,
	}
	t.terms = termSteps{t}
	t.faults = &faultSteps{trial: t}
	t.waiters = waiterSteps{t}
	t.readers = readerSteps{t}
	t.batches = batchSteps{t}
	t.parks = parkSteps{t}
	t.operator = operatorSteps{t}
	t.long = min(long, backend.MaxTTLOf(raw))
	t.short = min(h.Term, t.long)
	t.b = &recorded{raw, "client", &t.history}
	t.peer = t.b
	if h.Peer != nil {
		peer := h.Peer(tb, raw)
		if peer == nil {
			tb.Fatalf("Harness.Peer returned nil, want another client of the store")
		}
		t.peer = &recorded{peer, "peer", &t.history}
	}
	t.virtual = time.Now().Year() == 2000 // where a testing/synctest bubble begins
	t.stall = func() time.Duration { return 0 }
	if h.stall != nil {
		t.stall = h.stall
	} else if !t.virtual {
		var stop func()
		t.stall, stop = watchStalls()
		t.atEnd = append(t.atEnd, stop)
	}
	t.startBudget()
	h.watchdog.follow(t)
	return t
}

func (t *trial) startBudget() {
	limit := t.h.caseBudget()
	if !t.virtual && !t.h.deadline.IsZero() {
		limit = min(limit, time.Until(t.h.deadline))
	}
	t.ctx, t.cancel = context.WithTimeout(bypass.Trust(t.TB.Context()), limit)
}

// play runs the case and cleans up. It does so in a goroutine of its own, which a failure ends, so
// that the test can go on with another trial.
func (t *trial) play() {
	var wg sync.WaitGroup
	wg.Go(func() {
		defer t.cleanUp()
		if f := t.missing(t); f != (finding{}) {
			if try := unclaimed[t.id]; try != nil {
				t.seen.works = try(t)
			}
			t.end(f)
		}
		t.run(t)
		t.faults.tookEffect()
		if t.needs&faults != 0 && !t.out.failed() {
			t.faults.worksAgain()
		}
		if !t.virtual && t.h.pastDeadline() { // a loop of the case may have ended early
			t.end(aborted(outOfTime))
		}
	})
	wg.Wait()
}

// randomly is the random numbers of one goroutine of a random case.
func (t *trial) randomly(goroutine int) *rand.Rand {
	id := fnv.New64a()
	id.Write([]byte(t.id))
	return rand.New(rand.NewPCG(t.h.Seed, id.Sum64()+uint64(goroutine)))
}

// cleanUp ends the faults and the waiters, and releases what the case may have left on a shared
// server.
func (t *trial) cleanUp() {
	for _, end := range slices.Backward(t.atEnd) {
		end()
	}
	t.cancel()
	t.background.Wait()
	if t.out.failed() {
		showHistory(t)
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(t.ctx), soon)
	defer cancel()
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, l := range t.asked {
		_ = t.b.Release(ctx, l)
	}
}

func (t *trial) note(l backend.Lease) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.asked = append(t.asked, l)
}

// waiterOf is the Waiter of a client, nil if it has none.
func waiterOf(b backend.Backend) backend.Waiter {
	w := backend.Resolve(raw(b)).Waiter()
	if r, is := b.(*recorded); is && w != nil {
		return recordedWaiter{r, w}
	}
	return w
}

// raw returns the client as the harness made it.
func raw(b backend.Backend) backend.Backend { return b.(*recorded).Backend }

// lease is a new attempt at the key of the trial, for a term that the backend takes.
func (t *trial) lease(ttl time.Duration) backend.Lease {
	owner := crand.Text()
	t.mu.Lock()
	defer t.mu.Unlock()
	t.owners = append(t.owners, owner)
	return backend.Lease{Key: t.key, Owner: owner, TTL: min(ttl, backend.MaxTTLOf(t.b)), Start: time.Now()}
}
