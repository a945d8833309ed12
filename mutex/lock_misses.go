package mutex

import (
	"cmp"
	"context"
	"maps"
	"sync"
	"time"
)

// A session remembers the calls that missed their deadlines. That decides which retries keep their
// position in the store's queue (a rank), and which get a grace period. See lock_pending.go.
const (
	missedDeadlineRetention = time.Second

	// minLoopComebacks is how many times a caller must retry after a missed deadline before it
	// counts as looping. A job that tries three times and exits does not count.
	minLoopComebacks = 3

	// A caller that pauses for longer between two calls is assumed to be letting others go first.
	minLoopPause = 5 * time.Millisecond
	maxLoopPause = 100 * time.Millisecond

	// minGrace is also all that is left of a grace period once the caller's turn has come.
	minGrace = 5 * time.Millisecond

	minSweepSize = 64 // a smaller map is not searched for old entries
)

// missID is equal for requests that look the same to the store.
type missID struct {
	key    string
	ttl    time.Duration
	reader bool
}

// missRecord is what a session remembers of the missed deadlines of one kind of request.
type missRecord struct {
	at                 time.Time // the time of the last miss, or of the success that followed it
	succeededSinceMiss bool      // a call has succeeded since the last miss
	rank               int64     // see backend.RankTicket
	retries            int       // how many misses were followed by another call within missedDeadlineRetention
}

// missTable remembers the calls that missed their deadlines: see lock_pending.go. It has no timer,
// so that a failed Lock leaves nothing running.
type missTable struct {
	mu      sync.Mutex
	byID    map[missID]missRecord
	sweepAt int // the size at which old entries are removed
}

// comeback describes a call that comes soon after another call has missed its deadline. It is zero
// for any other call.
type comeback struct {
	at     time.Time
	paused time.Duration // the time between the miss and this call
	count  int           // missRecord.retries, plus one for this call
}

// gracePeriod returns how long to wait for the caller's next call. ctx is the context of the call
// that has just ended. The result is zero unless the caller loops.
func (c comeback) gracePeriod(ctx context.Context) time.Duration {
	if c.count < minLoopComebacks || !timedOut(ctx) {
		return 0
	}
	waited := time.Since(c.at)
	straight := min(max(waited/2, minLoopPause), maxLoopPause)
	if c.paused > straight {
		return 0
	}
	return 2*c.paused + minGrace
}

// findComeback returns the comeback for a new call that retries after a recently missed deadline.
// For any other call it returns the zero value.
func (ms *missTable) findComeback(id missID) comeback {
	ms.mu.Lock()
	defer ms.mu.Unlock()
	last, ok := ms.byID[id]
	if !ok {
		return comeback{}
	}
	now := time.Now()
	paused := now.Sub(last.at)
	if paused > missedDeadlineRetention {
		delete(ms.byID, id)
		return comeback{}
	}
	if last.succeededSinceMiss {
		return comeback{}
	}
	return comeback{at: now, paused: paused, count: last.retries + 1}
}

// rank returns the queue position (see backend.RankTicket) of the last call that missed its
// deadline, or zero if a call has succeeded since.
func (ms *missTable) rank(id missID) int64 {
	ms.mu.Lock()
	defer ms.mu.Unlock()
	return ms.byID[id].rank
}

// noteOutcome records a call that has succeeded, or has missed the deadline of ctx. rank is the
// call's position in the store's queue, or zero if unknown.
func (ms *missTable) noteOutcome(ctx context.Context, id missID, succeeded bool, c comeback, rank int64) {
	if !succeeded && !timedOut(ctx) {
		return
	}
	ms.mu.Lock()
	defer ms.mu.Unlock()
	last, known := ms.byID[id]
	if succeeded {
		// The count of retries stays for missedDeadlineRetention, so that a looping caller need not
		// miss three more deadlines to be recognized again.
		if known && !last.succeededSinceMiss {
			ms.byID[id] = missRecord{at: time.Now(), succeededSinceMiss: true, retries: last.retries}
		}
		return
	}
	now := time.Now()
	ms.byID[id] = missRecord{at: now, rank: cmp.Or(rank, last.rank), retries: max(c.count, last.retries)}

	if len(ms.byID) >= max(ms.sweepAt, minSweepSize) {
		maps.DeleteFunc(ms.byID, func(_ missID, m missRecord) bool { return now.Sub(m.at) > missedDeadlineRetention })
		ms.sweepAt = 2 * len(ms.byID)
	}
}

func (c *lockCall) missID() missID { return missID{c.key, c.opts.TTL, c.opts.Reader} }

// rank returns the position at which the call rejoins the store's queue, or zero. That is the
// position of a call that missed its deadline just before this one began, or while it waited. Call
// it only with the local lock held: until then, the goroutine ahead may still be using it.
//
// Thanks to the rank, a caller with short deadlines that pauses for 40 to 250 ms between calls gets
// three quarters of its fair share of the lock. Without a rank it would never get the lock.
func (c *lockCall) rank() int64 {
	if c.isTry() {
		return 0
	}
	return c.s.misses.rank(c.missID())
}

// noteOutcome records how this call has ended, for the session's next call.
func (c *lockCall) noteOutcome(err error) {
	if !c.isTry() { // a try has no place in the queue to remember
		c.s.misses.noteOutcome(c.ctx, c.missID(), err == nil, c.comeback, c.call.Findings().Rank)
	}
}

func timedOut(ctx context.Context) bool {
	return ctx.Err() == context.DeadlineExceeded || context.Cause(ctx) == context.DeadlineExceeded
}
