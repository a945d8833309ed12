package suite

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/conformance/internal/stall"
)

// A full store may refuse new keys, but must not forget a lease or a token to make room. The store
// may still be full after size/keys, so size/waits must not fail if it is granted no keys.
var sizeChecks = []check{
	{"size/keys", lawExclusion, "Each of thousands of keys that are held at once stays a lock of its own, and keeps its tokens rising.", runExclusively | runWithinAllowance, sizeKeys},
	{"size/waits", lawWaking, "A client that waits for hundreds of held keys gets none of them, and keeps the lease that it holds.", needWaiter | runExclusively, sizeWaits},
}

// fillTimeLimit is the time limit for acquiring the keys in size/keys, and also for checking them.
// Releasing them takes about as long.
const fillTimeLimit = 3 * time.Second

// sampledKeyCount is how many free keys, and how many held keys, have their tokens compared.
const sampledKeyCount = 3

const noKeyGrantedReason = "the store granted no key of the load"

func sizeKeys(t *trial) {
	c := &manyLeases{t: t}
	defer c.showFailedKey(t)
	idle := c.idleKeys()
	defer c.release() // also after a failure
	c.fill()
	c.verify()
	c.release()
	c.filling.reportOverload()
	c.compareTokens(idle, "was free while")
	c.compareTokens(sampleLeases(c.held), "was released after")
	t.seen.Size.Keys = int(c.verified.Load())
}

// manyLeases holds the leases that one client takes in size/keys.
type manyLeases struct {
	failedKeyTracker
	t       *trial
	filling *loadLoop // the load that acquires the keys

	mu   sync.Mutex
	held []backend.Lease // in the order of their grants

	verified atomic.Int64
	released bool
}

// idleKeys acquires and releases a few keys, and returns those leases.
func (c *manyLeases) idleKeys() []backend.Lease {
	t := c.t
	idle := make([]backend.Lease, sampledKeyCount)
	t.runCallers(sampledKeyCount, func(i int, _ backend.Backend) {
		held := t.mustAcquire(t.b, t.newLeaseOf(t.key+":idle:"+strconv.Itoa(i), longTTL))
		wantNilWhileValid(t, "Release", held, t.tryRelease(t.b, held))
		idle[i] = held
	})
	t.markAllReleased()
	return idle
}

// fill acquires new keys. ErrHeld fails the case. Any other error only stops the filling, since the
// store may be full.
func (c *manyLeases) fill() {
	t := c.t
	c.filling = newLoad(t, largeLoadSize, fillTimeLimit)
	c.filling.forEachRound(func(round int) {
		want := t.newLeaseOf(t.key+":"+strconv.Itoa(round), longTTL)
		got, err := retryForResult(t, func() (backend.Lease, error) { return t.b.Acquire(t.ctx, want) })
		switch {
		case err == nil:
			c.mu.Lock()
			defer c.mu.Unlock()
			c.held = append(c.held, got)
		case errors.Is(err, backend.ErrSplit): // a node was slow
		case errors.Is(err, backend.ErrHeld):
			c.track(want.Key, func() {
				t.Fatalf("Acquire of a new key, beside about %d others that are held: %v, want a grant. "+
					"If the store is full, return an error that wraps backend.ErrFull", round, err)
			})
		default:
			t.releaseAtEnd(want)
			c.filling.stopAt(err)
		}
	})
	if len(c.held) == 0 {
		t.notChecked(noKeyGrantedReason)
	}
}

// verify checks that each key is still locked, oldest first, since a cache evicts the oldest.
func (c *manyLeases) verify() {
	t := c.t
	when := fmt.Sprintf("with %d keys held", len(c.held))
	l := newLoad(t, len(c.held), fillTimeLimit)
	l.forEachRound(func(i int) {
		held := c.held[i]
		c.track(held.Key, func() {
			got, err := t.tryAcquire(t.peer, t.rivalLease(held))
			switch {
			case errors.Is(err, backend.ErrHeld):
				c.verified.Add(1)
			case err != nil: // a full store may fail every Acquire, so check by a Renew
				c.verifyByRenew(held, when)
			case time.Now().Before(held.Until()):
				t.provenFatalf("%s, another owner got the key of grant %d, %v before the end of its validity. Check whether the store evicts keys",
					when, i+1, time.Until(held.Until()).Round(time.Millisecond))
			default: // the lease has run out, and compareTokens needs the key free
				releaseQuietly(t.ctx, t.peer, got)
			}
		})
	})
}

func (c *manyLeases) verifyByRenew(held backend.Lease, when string) {
	t := c.t
	switch err := t.b.Renew(t.ctx, startingNow(held)); {
	case err == nil:
		c.verified.Add(1)
	case errors.Is(err, backend.ErrLost) && time.Now().Before(held.Until()):
		t.Fatalf("%s, Renew by a holder: %v, want nil. Check whether the store evicts keys", when, err)
	}
}

// release frees all keys, waiting if the store throttles requests. A second call does nothing.
func (c *manyLeases) release() {
	if c.released {
		return
	}
	c.released = true
	t := c.t
	var lost atomic.Pointer[backend.Lease]
	t.runCallers(loadWorkers, func(w int, _ backend.Backend) {
		for i := w; i < len(c.held) && t.ctx.Err() == nil; i += loadWorkers {
			held := &c.held[i]
			err := t.tryRelease(t.b, *held)
			if errors.Is(err, backend.ErrLost) && time.Now().Before(held.Until()) {
				lost.CompareAndSwap(nil, held)
			}
			stall.Eventually(promptCallLimit, func() bool { return !t.isOutcomeUnknown(err) || !t.isOutcomeUnknown(t.b.Release(t.ctx, *held)) })
		}
	})
	if held := lost.Load(); held != nil && c.first.Load() == nil {
		c.track(held.Key, func() { t.Fatalf("Release of one of %d held keys by its holder: ErrLost, want nil", len(c.held)) })
	}
}

// compareTokens acquires the keys of released leases again, and checks that their tokens rise.
func (c *manyLeases) compareTokens(released []backend.Lease, when string) {
	t := c.t
	t.runCallers(len(released), func(i int, _ backend.Backend) {
		last := released[i]
		c.track(last.Key, func() {
			switch next, err := t.acquireWhenFree(t.peer, last.Key); {
			case errors.Is(err, backend.ErrHeld):
				t.Fatalf("Acquire of a key that %s %d keys were held: %v, want a grant", when, len(c.held), err)
			case err == nil && !t.h.Unfenced && next.Token <= last.Token:
				t.provenFatalf("a key that %s %d keys were held has token %d, want more than the %d before. Check whether the store forgets the tokens of free keys",
					when, len(c.held), next.Token, last.Token)
			}
		})
	})
}

// sampleLeases returns a few leases, from the first to nearly the last.
func sampleLeases(all []backend.Lease) (some []backend.Lease) {
	for part := range slices.Chunk(all, len(all)/sampledKeyCount+1) {
		some = append(some, part[0])
	}
	return some
}
