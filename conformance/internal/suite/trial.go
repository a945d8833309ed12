package suite

import (
	"context"
	crand "crypto/rand"
	"hash/fnv"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/conformance/internal/history"
	"github.com/distmutex/distmutex/conformance/internal/report"
	"github.com/distmutex/distmutex/internal/bypass"
)

// trial is one run of a case: two clients of the store, and a key. Its methods make the calls of
// the basic contract. All calls for one owner go through one client, which keeps them in order.
type trial struct {
	*referee
	b, peer backend.Backend
	ctx     context.Context // ends at the trial's time-out, or with the case
	cancel  context.CancelFunc
	key     string // unique to this run; only the cases about keys use odd characters

	// These group the test helpers for expiry, faults and the optional interfaces.
	terms    termSteps
	faults   *faultSteps
	waiters  waiterSteps
	readers  readerSteps
	parks    parkSteps
	operator operatorSteps

	shortTTL time.Duration
	slack    time.Duration // added to Harness.Late in the current scenario

	loadCalls atomic.Int64 // finished calls of a load, which the history omits

	replacedOwners sync.Map       // maps an owner that got ErrSplit to its replacement
	background     sync.WaitGroup // the goroutines that still use the trial
	atEnd          []func()       // ends the faults and clients that a failed case leaves behind

	seen            report.Observations
	sawEndlessLease bool         // a lease did not end with its term
	pace            measuredPace // set by paceCheck

	mu        sync.Mutex
	owners    []string        // every owner that newLease has made
	toRelease []backend.Lease // the leases that may have been granted
}

// newRand returns the seeded random source for one goroutine of a case.
func (t *trial) newRand(goroutine int) *rand.Rand {
	id := fnv.New64a()
	id.Write([]byte(t.id))
	return rand.New(rand.NewPCG(t.h.Seed, id.Sum64()+uint64(goroutine)))
}

func (t *trial) releaseAtEnd(l backend.Lease) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.toRelease = append(t.toRelease, l)
}

// markAllReleased tells the clean-up that the leases passed to releaseAtEnd need no Release.
func (t *trial) markAllReleased() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.toRelease = nil
}

// waiterOf returns the Waiter of a client, or nil if it has none.
func waiterOf(b backend.Backend) backend.Waiter {
	w := stackOf(b).Waiter()
	if r, is := b.(*history.Client); is && w != nil {
		return r.RecordWaits(w)
	}
	return w
}

// unrecorded returns the client as the harness made it, whose calls bypass the history.
func unrecorded(b backend.Backend) backend.Backend { return b.(*history.Client).Backend }

// stackOf returns the optional interfaces of a client. Their calls bypass the history.
func stackOf(b backend.Backend) *backend.Stack { return backend.Resolve(unrecorded(b)) }

// newLease returns a lease of the trial's key for a new owner.
func (t *trial) newLease(ttl time.Duration) backend.Lease { return t.newLeaseOf(t.key, ttl) }

// leaseWithToken returns a long lease of the trial's key for a new owner, with the given token. In
// an Acquire, that is the floor.
func (t *trial) leaseWithToken(token backend.Token) backend.Lease {
	l := t.newLease(longTTL)
	l.Token = token
	return l
}

// trackedLease is newLeaseOf for a call that bypasses tryAcquire: the clean-up releases the lease.
func (t *trial) trackedLease(key string, ttl time.Duration) backend.Lease {
	l := t.newLeaseOf(key, ttl)
	t.releaseAtEnd(l)
	return l
}

// startingNow returns l with a term that begins now, as a Renew or a Park needs it.
func startingNow(l backend.Lease) backend.Lease {
	l.Start = time.Now()
	return l
}

// rivalLease returns a long lease of l.Key for a new owner.
func (t *trial) rivalLease(l backend.Lease) backend.Lease { return t.newLeaseOf(l.Key, longTTL) }

// newLeaseOf returns a lease of key for a new owner. It caps ttl at the backend's MaxTTL.
func (t *trial) newLeaseOf(key string, ttl time.Duration) backend.Lease {
	owner := crand.Text()
	t.mu.Lock()
	defer t.mu.Unlock()
	t.owners = append(t.owners, owner)
	return backend.Lease{Key: key, Owner: owner, TTL: min(ttl, backend.MaxTTLOf(t.b)), Start: time.Now()}
}

// bubbleTimeDivisor shortens real-time limits in virtual time, where users expect a quick run.
const bubbleTimeDivisor = 6

// realTimeLimit returns a function that reports whether a synctest case has since run for
// limit/bubbleTimeDivisor of real time. The virtual clock ignores real work such as file I/O.
func (t *trial) realTimeLimit(limit time.Duration) (passed func() bool) {
	end := t.h.watchdog.elapsed() + limit/bubbleTimeDivisor
	return func() bool { return t.virtual && t.h.watchdog.elapsed() > end }
}

// scaledRounds returns n in virtual time, and about a third of n in real time.
func scaledRounds(t *trial, n int) int {
	if t.h.Around == nil {
		return (n + 2) / 3
	}
	return n
}

func (t *trial) startTimeout() {
	limit := t.h.trialTimeout()
	if !t.virtual && !t.h.deadline.IsZero() {
		limit = min(limit, time.Until(t.h.deadline))
	}
	t.ctx, t.cancel = context.WithTimeout(bypass.Trust(t.TB.Context()), limit)
}

// spawn runs f in a goroutine. The channel is closed when that ends, also by a fatal failure.
func spawn(f func()) <-chan struct{} {
	done := make(chan struct{})
	go func() {
		defer close(done)
		f()
	}()
	return done
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
