package conformance

import (
	"context"
	crand "crypto/rand"
	"hash/fnv"
	"math/rand/v2"
	"runtime"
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

// trial is one run of a case. It is a testing.TB that prints the rule first, and has two clients of
// the store and the helpers that cases use. All calls for one owner go through one client, which
// keeps them in order.
type trial struct {
	testing.TB
	check
	b, peer backend.Backend
	ctx     context.Context // ends with the budget, or with the case
	cancel  context.CancelFunc
	key     string         // unique to this run; only the cases about keys use odd characters
	waiters sync.WaitGroup // the goroutines that still use the trial

	h           Harness
	unfenced    bool
	virtual     bool          // waiting costs no time
	long        time.Duration // the constant, or the backend's largest term if that is less
	short, late time.Duration
	grace       time.Duration // how late a server may be besides, in the scenario that runs

	instead sync.Map // maps an owner that met a split vote to the owner that replaced it
	history history
	out     *output
	atEnd   []func() // ends the faults and clients that a failed case leaves behind
	silence string   // the fault of the harness that lets no answer through
	why     string   // why nothing could be checked

	handOver time.Duration // as in outcome
	endless  bool          // as in outcome

	number       int                  // counts the trials of the case, from 1
	stall        func() time.Duration // returns the machine's longest stall in this trial
	earlierStall time.Duration        // the longest stall in the trials before
	decide       sync.Once
	excuse       excuse // for the first failure

	mu     sync.Mutex
	found  *violation      // what the history shows to be wrong
	owners []string        // all that were drawn
	asked  []backend.Lease // what may have been granted
	losses []func() bool   // report whether LoseReply has lost a reply
}

func newTrial(tb testing.TB, h Harness, c check) *trial {
	raw := h.New(tb)
	if raw == nil {
		tb.Fatalf("Harness.New returned nil, want a client of the backend")
	}
	t := &trial{TB: tb, out: newOutput(tb), check: c, number: 1, key: "conformance:" + strings.ReplaceAll(c.id, "/", "-") + ":" + crand.Text()}
	t.h, t.unfenced, t.late = h, h.Unfenced, h.Late
	t.long = min(long, backend.MaxTTLOf(raw))
	t.short = min(h.Term, t.long)
	t.b = &recorded{raw, "client", &t.history}
	t.peer = t.b
	if h.Peer != nil {
		t.peer = &recorded{h.Peer(tb, raw), "peer", &t.history}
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
	return t
}

func (t *trial) startBudget() {
	limit := budget + 100*t.short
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
		t.run(t)
		t.tookEffect()
		if !t.virtual && t.h.pastDeadline() { // a loop of the case may have ended early
			t.notChecked(outOfTime)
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

// breaks is the law that the case has seen broken, if any.
func (t *trial) breaks() int {
	if t.found != nil && t.found.law > 0 {
		return t.found.law
	}
	return t.law
}

// notChecked ends a case that can't be judged.
func (t *trial) notChecked(why string) {
	t.why = why
	runtime.Goexit()
}

// cleanUp ends the faults and the waiters, and releases what the case may have left on a shared
// server.
func (t *trial) cleanUp() {
	for _, end := range slices.Backward(t.atEnd) {
		end()
	}
	t.cancel()
	t.waiters.Wait()
	if t.out.failed() {
		t.show()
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

// waiter is the Waiter of a client, nil if it has none.
func (t *trial) waiter(b backend.Backend) backend.Waiter {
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
