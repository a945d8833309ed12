package lease

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/clock"
)

// ReaderGroup is a set of readers that share one lease. The manager sees only a single hold,
// sharedLease, which has no MaxHold. Each reader has its own Hold and its own MaxHold. When
// sharedLease ends, the holds of all remaining readers end too. When the last reader unlocks, it
// also unlocks sharedLease.
//
// As with a Hold, the calling package allocates the ReaderGroup, and Begin starts it.
type ReaderGroup struct {
	manager     *Manager
	sharedLease *Hold
	callbacks   ReaderCallbacks

	// The fields below are guarded by manager.mu.
	readers     map[*Hold]*time.Timer // the readers that have not unlocked, each with its MaxHold timer
	live        int                   // the number of those readers that have not ended
	last        *Hold                 // the reader that unlocked last; nil until all have
	leasePinned bool                  // if set, the lease is kept even when no readers are left
}

// Reader is a request to join a ReaderGroup.
type Reader struct {
	Hold   *Hold // a new Hold, which the reader group starts
	Policy *Policy
}

// ReaderCallbacks tell the local lock what happens to a reader group.
type ReaderCallbacks interface {
	// AdmitWaiters calls add for each reader that waits for the local lock and may join now.
	AdmitWaiters(add func(Reader))

	// Overdue is called when a reader's hold has ended without an Unlock. Returned is called when
	// such a reader finally unlocks.
	Overdue(reader *Hold)
	Returned(reader *Hold)

	// Emptied is called when all readers have unlocked. Gone is called later, when the last reader
	// has tried to release the shared lease.
	Emptied()
	Gone()
}

// Begin starts the group on sharedLease, a provisional hold. It adds the first reader, and the
// readers that wait for the local lock. If the lease is lost already, so is the first reader. ctx
// is used as in Hold.Announce.
func (g *ReaderGroup) Begin(ctx context.Context, sharedLease *Hold, callbacks ReaderCallbacks, first Reader) {
	m := sharedLease.manager
	m.mu.Lock()
	defer m.mu.Unlock()
	*g = ReaderGroup{manager: m, sharedLease: sharedLease, callbacks: callbacks, readers: make(map[*Hold]*time.Timer)}
	m.group = g
	sharedLease.reportsMuted = true // each reader reports for itself
	sharedLease.provisional = false // make its Unlock return the result of the release
	if m.pool.cfg.Observe != nil {
		// The observer sees the renewals and the release of the shared lease, but not its end. It
		// sees the end of each reader instead.
		sharedLease.linkCtx = newLinkContext(ctx)
		sharedLease.endObserved = true
	}

	g.add(first)
	if sharedLease.over { // the process has stalled since the grant, or the pool was closed
		g.loseAll()
		return
	}
	sharedLease.addListener(&Listener{Ended: func(error) { g.loseAll() }})
	callbacks.AdmitWaiters(g.add)
}

// Admit adds r to the group, along with the readers that wait for the local lock. It reports false,
// and adds nobody, if the lease has ended or may be lost soon.
func (g *ReaderGroup) Admit(r Reader) bool {
	m := g.manager
	m.mu.Lock()
	defer m.unlockAndReport(nil)
	now := m.now()
	if g.isEmpty() || !g.sharedLease.isStillHeld(now) {
		return false
	}
	if m.failures > 0 || !r.Policy.WorthHolding(m.term, now) {
		return false // the lease may be lost soon
	}
	g.add(r)
	g.callbacks.AdmitWaiters(g.add)
	return true
}

// Pin keeps the lease from being released, even if all readers unlock. It is for a caller that has
// to ask the backend before it calls Admit. Pin returns false if the lease has ended. If it returns
// true, Unpin must be called before the next Pin.
func (g *ReaderGroup) Pin() bool {
	m := g.manager
	m.mu.Lock()
	defer m.unlockAndReport(nil)
	g.leasePinned = !g.isEmpty() && g.sharedLease.isStillHeld(m.now())
	return g.leasePinned
}

// Unpin undoes Pin, and releases the lease if no readers are left. If ctx ends first, the release
// continues in the background.
func (g *ReaderGroup) Unpin(ctx context.Context) {
	m := g.manager
	m.mu.Lock()
	defer m.unlockAndReport(nil)
	g.leasePinned = false
	if g.isEmpty() {
		g.callbacks.Emptied()
		defer g.callbacks.Gone()
		// No caller would retry this Unlock. Make the hold provisional, so that a failed release is
		// retried in the background.
		g.sharedLease.provisional = true
		m.withoutLock(func() { _ = g.sharedLease.Unlock(ctx, time.Now()) })
	}
}

func (g *ReaderGroup) isEmpty() bool { return len(g.readers) == 0 && !g.leasePinned }

// hasReaderSince reports whether any reader that began at or before t has yet to unlock.
func (g *ReaderGroup) hasReaderSince(t time.Duration) bool {
	for h := range g.readers {
		if h.since <= t {
			return true
		}
	}
	return false
}

// Nest adds r to the group of the reader h. r is a read lock that is taken while h is held. Unlike
// Admit, Nest adds no waiting readers. It returns false if h has ended.
func (h *Hold) Nest(r Reader) bool {
	m := h.manager
	m.mu.Lock()
	defer m.unlockAndReport(nil)
	if !h.isStillHeld(m.now()) {
		return false
	}
	h.group.add(r)
	return true
}

func (g *ReaderGroup) add(r Reader) {
	m := g.manager
	h := r.Hold
	*h = Hold{manager: m, group: g}
	now := m.elapsed()
	h.setLimits(now, now, r.Policy)
	m.pool.clockJumps.holdBegins()

	// Give the reader its own timer for MaxHold, since the manager's timer knows only the shared
	// lease. Status ends a hold whose time is over.
	g.readers[h] = time.AfterFunc(r.Policy.MaxHold-LossMargin, func() { h.Status() })
	g.live++
}

// unlock ends the hold of the reader h. If h is the last reader, it also releases the shared lease.
func (g *ReaderGroup) unlock(ctx context.Context, h *Hold, begun time.Time) error {
	_, firstUnlock := g.readers[h]
	if firstUnlock {
		g.remove(h)
	}
	if g.last != h {
		h.stopRunning()
		return h.lossError() // the release is up to another reader
	}

	if firstUnlock {
		defer g.callbacks.Gone() // runs even if the backend panics
	}
	if h.running { // Close has to wait until the shared lease is unlocked too
		h.running = false
		g.sharedLease.running = true
	}
	var err error
	g.manager.withoutLock(func() { err = g.sharedLease.Unlock(ctx, begun) })
	if errors.Is(err, backend.ErrLost) {
		h.noteLoss(g.sharedLease.loss.why, g.sharedLease.loss.cause)
	}
	return cmp.Or(h.lossError(), err)
}

func (g *ReaderGroup) remove(h *Hold) {
	now := g.manager.now()
	if h.isStillHeld(now) {
		g.end(h, now.At)
	} else {
		g.callbacks.Returned(h)
	}
	delete(g.readers, h)
	if !g.isEmpty() {
		g.stopIfAllOverdue(now)
		return
	}
	g.last = h
	g.callbacks.Emptied()
}

// endIfDue ends the live reader h as lost if its MaxHold has passed or the shared lease has
// expired.
func (g *ReaderGroup) endIfDue(h *Hold, now clock.Moment) {
	pastMaxHold := now.At >= h.maxHoldEnd-LossMargin
	leaseEndsFirst := g.sharedLease.validUntil(now) < h.maxHoldEnd
	if !pastMaxHold || leaseEndsFirst {
		g.sharedLease.endIfDue(now) // if the shared lease ends, all readers end
		return
	}
	g.lose(h, min(now.At, h.maxHoldEnd), reasonMaxHold, nil)
	g.stopIfAllOverdue(now)
}

// stopIfAllOverdue stops renewing the lease if all remaining readers are past their MaxHold. The
// lease is not released before those readers unlock, since they may still be working.
func (g *ReaderGroup) stopIfAllOverdue(now clock.Moment) {
	if g.live == 0 && len(g.readers) > 0 && g.sharedLease.isStillHeld(now) {
		g.manager.lose(now.At, reasonMaxHold, nil)
	}
}

// loseAll ends all remaining readers as lost. It is called when the hold on the shared lease has
// ended. While readers remain, that hold can end only by a loss.
func (g *ReaderGroup) loseAll() {
	for h := range g.readers {
		if !h.over {
			g.lose(h, g.sharedLease.endedAt, g.sharedLease.loss.why, g.sharedLease.loss.cause)
		}
	}
}

// lose ends one reader as lost. It stays in the reader group until it unlocks.
func (g *ReaderGroup) lose(h *Hold, at time.Duration, why Reason, cause error) {
	h.noteLoss(why, cause)
	g.end(h, at)
	g.callbacks.Overdue(h)
	h.startMissingUnlockTimer()
	g.manager.lostReaders = append(g.manager.lostReaders, h)
}

func (g *ReaderGroup) end(h *Hold, at time.Duration) {
	g.readers[h].Stop()
	g.live--
	h.end(at)
}
