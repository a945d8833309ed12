package sim

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/fencing"
	"github.com/distmutex/distmutex/mutex"
)

// hold is one critical section as its holder saw it. Several holds can share a lease, since the
// goroutines of a client may pass the lease to each other.
type hold struct {
	*attempt
	w             *world
	token         backend.Token
	askedAt       time.Duration // a time that is known to precede the grant
	grantedAt     time.Duration // when the holder learned of the grant
	endedAt       time.Duration // when the holder unlocked, was told of the loss, or died
	lostAt        time.Duration // when the hold's context was cancelled because of a loss
	maxHoldEnd    time.Duration
	minHold       time.Duration // how long MinHold keeps the key, if the hold was unlocked in time
	validAtUnlock bool

	reader      bool
	session     *mutex.Session // nil if it is not known
	workEndedAt time.Duration  // when its holder stopped working, whatever had become of the lease
}

// begin notes that the client has a lock now, with this token.
func (l *ledger) begin(c *client, key int, token backend.Token) *hold {
	l.mu.Lock()
	a := l.grantOf(c.id, key, token)
	if a == nil {
		l.mu.Unlock()
		l.recordBreach(Truth, "client %d was given lock %d with token %d, which nobody granted it", c.id, key, token)
		l.mu.Lock()
		a = &attempt{owner: owner{c.id, key, 0}, firstToken: token, token: token}
	}
	h := &hold{attempt: a, w: l.w, token: token, askedAt: a.askedAt, grantedAt: l.w.now(), maxHoldEnd: a.start + c.maxHold()}
	if a.lastHold != nil { // an earlier hold has handed its lease over
		h.maxHoldEnd = h.grantedAt + c.maxHold()
		// Count this hold as requested when the lease's previous hold ended. That is right only if
		// the plan guarantees exclusion: otherwise another client may have held the key in between.
		if l.w.plan.Excludes() {
			h.askedAt = a.lastHold.endedAt
		}
		l.handOvers++
	}
	// For several keys, MaxHold starts when the caller has them all. For a leader, it starts after
	// the call of Describe.
	if isMultiKeyPart(key) || key == leaderKey {
		h.maxHoldEnd = h.grantedAt + c.maxHold()
	}
	h.endedAt = h.grantedAt
	a.lastHold = h
	l.holds = append(l.holds, h)
	l.record("holds", c.id, -1, opApp, a.owner, int(token), "holds "+a.owner.String())
	over := h.grantedAt >= min(a.validityEnd, h.maxHoldEnd) && !l.w.wasStopped(c.id, a.start, h.grantedAt)
	l.mu.Unlock()
	if over {
		l.recordBreach(Truth, "%v was given when its validity was over", a.owner)
	}
	return h
}

// grantOf returns the attempt that was granted the token. l.mu is held.
func (l *ledger) grantOf(client, key int, token backend.Token) *attempt {
	for _, a := range l.attempts {
		if a.client == client && a.key == key && a.firstToken <= token && token <= a.token {
			return a
		}
	}
	return nil
}

// validUntil returns the end of the hold's validity, computed from the quorum's answers.
func (h *hold) validUntil() time.Duration {
	h.w.log.mu.Lock()
	defer h.w.log.mu.Unlock()
	until, _ := h.leaseEnds()
	return min(until, h.maxHoldEnd)
}

// check reports whether m claims to be still valid. It records a breach if m claims that after its
// true validity has ended, or if m.Until is later than the true end.
func (h *hold) check(m *mutex.Hold, ctx context.Context) bool {
	now := h.w.now()
	lasts := m.Err() == nil
	until := m.Until().Sub(h.w.begun)
	valid := h.validUntil()
	switch {
	case lasts && now > valid:
		h.w.log.recordBreach(Told, "%v ended at %v, and its holder is not told", h.owner, roundToMicros(valid))
	case lasts && until > valid:
		h.w.log.recordBreach(Validity, "%v is said to last until %v, and does until %v", h.owner, roundToMicros(until), roundToMicros(valid))
	}
	return lasts && ctx.Err() == nil
}

// noteLoss records that the hold's context was cancelled, and reports a violation if the holder was
// notified too late.
func (h *hold) noteLoss() {
	now := h.w.now()
	h.w.log.mu.Lock()
	h.lostAt = now
	_, alarm := h.leaseEnds()
	// Use the timer's deadline and not the true end of validity, since timers stop while a machine
	// is suspended.
	valid := min(alarm, h.maxHoldEnd)
	h.w.log.mu.Unlock()
	// The loss can't be reported before the grant, even if the hold is already over when the holder
	// gets it.
	due := max(valid, h.grantedAt+ms/10)
	if wake := h.w.resumesAt(h.client, h.grantedAt); wake > h.grantedAt {
		due = max(due, wake+ms) // the client was paused before its Lock could return
	}
	if h.w.wasStopped(h.client, h.start, h.grantedAt) {
		// Allow a millisecond after the grant. A paused process learns of both the grant and the
		// loss when it resumes, in either order.
		due = max(due, h.grantedAt+ms)
	}
	if now > due {
		h.w.log.recordBreach(Told, "%v ended at %v, and its holder was told at %v", h.owner, roundToMicros(valid), roundToMicros(now))
	}
}

// end records that the holder is about to unlock, or has died. The arguments are the library's view
// of the hold: until when it is valid, and whether it is still held.
func (h *hold) end(until time.Time, lasts bool) {
	now := h.w.now()
	valid := h.validUntil()
	h.w.log.mu.Lock()
	h.endedAt = min(now, until.Sub(h.w.begun), h.w.diesAt(h.client))
	if h.lostAt > 0 {
		h.endedAt = min(h.endedAt, h.lostAt)
	}
	h.validAtUnlock, h.workEndedAt = lasts && now < valid, now
	h.w.log.mu.Unlock()
	h.w.log.event("client", h.client, "ends "+h.owner.String())
}

// checkUnlock checks the result of Unlock.
func (h *hold) checkUnlock(err error, kept time.Duration) {
	switch {
	case err == nil && !h.validAtUnlock:
		h.w.log.recordBreach(Truth, "%v was unlocked without an error after its end", h.owner)
	// Record MinHold for the later checks, unless the client was paused before it saw the grant.
	// Such a pause has used up a part of MinHold.
	case err == nil && !h.w.wasStopped(h.client, h.start, h.grantedAt):
		h.recordMinHold(kept)
	case errors.Is(err, mutex.ErrNotLocked):
		h.w.log.recordBreach(Truth, "%v is said not to be locked", h.owner)
	}
}

// recordMinHold records how long MinHold has to keep the key, counted from the grant.
func (h *hold) recordMinHold(d time.Duration) {
	h.w.log.mu.Lock()
	defer h.w.log.mu.Unlock()
	h.minHold = d - h.w.clients[h.client].suspendedSince(h.grantedAt)
}

// resource is what a lock protects. It refuses tokens below the largest that it has seen, and
// remembers who wrote.
type resource struct {
	w       *world
	mu      sync.Mutex
	gate    fencing.Gate
	writers []*hold
}

// write uses the resource once for h, which may have lost its lock.
func (r *resource) write(h *hold) {
	r.mu.Lock()
	defer r.mu.Unlock()
	l := r.w.log
	err := r.gate.Do(h.token, func() error {
		for _, other := range r.writers {
			switch {
			case other != h && other.token == h.token:
				l.recordBreach(Fence, "%v and %v write with one token", other, h)
			case other != h && h.grantedAt < other.askedAt:
				l.recordBreach(Fence, "%v writes after %v", h, other)
			}
		}
		if len(r.writers) == 0 || r.writers[len(r.writers)-1] != h {
			r.writers = append(r.writers, h)
		}
		return nil
	})
	l.mu.Lock()
	defer l.mu.Unlock()
	l.writes++
	if err != nil {
		l.staleWrites++
	}
	l.record("writes", h.client, -1, opApp, h.owner, errorClass(err), "writes, "+map[bool]string{true: "taken", false: "refused"}[err == nil])
}
