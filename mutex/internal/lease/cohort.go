package lease

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/clock"
)

// Cohort is the readers that share one lease. To the keeper they are one section without a MaxHold, the
// carrier. Each reader has a Section and a MaxHold of its own, and ends with the carrier at the latest.
// The last reader to unlock unlocks the carrier.
//
// Like a Section, a Cohort is allocated by its user, and Begin starts it.
type Cohort struct {
	keeper  *Keeper
	carrier *Section
	room    Room

	// The rest is guarded by keeper.mu.
	readers map[*Section]*time.Timer // those that have not unlocked, each with the timer of its MaxHold
	live    int                      // the number of them that have not ended
	last    *Section                 // the reader that unlocked last; nil until all have
	pinned  bool                     // the lease stays even without readers
}

// Reader asks for a place in a Cohort.
type Reader struct {
	Section *Section // a new one, which the cohort starts
	Policy  *Policy
}

// Room is a cohort's place at the gate, as a Seat is that of a single section.
type Room interface {
	// AdmitWaiters calls add for each reader that waits at the gate and may join now.
	AdmitWaiters(add func(Reader))

	// Overdue says that a reader has ended without an Unlock, and Returned that it has unlocked at last.
	Overdue(reader *Section)
	Returned(reader *Section)

	// Emptied says that all readers have unlocked. Gone follows when the last one has tried the release.
	Emptied()
	Gone()
}

// Begin shares the lease of the provisional section carrier among the first reader and those that wait in
// the room. If the carrier is lost already, so is the first reader. ctx is as for Section.Announce.
func (c *Cohort) Begin(ctx context.Context, carrier *Section, room Room, first Reader) {
	k := carrier.keeper
	k.mu.Lock()
	defer k.mu.Unlock()
	*c = Cohort{keeper: k, carrier: carrier, room: room, readers: make(map[*Section]*time.Timer)}
	k.cohort = c
	carrier.muted = true        // each reader reports for itself
	carrier.provisional = false // so its Unlock returns the result of the release
	if k.pool.cfg.Observe != nil {
		// The observer sees the carrier's renewals and its release, but the ends of the readers only.
		carrier.link = context.WithoutCancel(ctx)
		carrier.reported = true
	}

	c.add(first)
	if carrier.over { // the process has stalled since the grant, or the pool was closed
		c.loseAll()
		return
	}
	carrier.addListener(&Listener{Ended: func(error) { c.loseAll() }})
	room.AdmitWaiters(c.add)
}

// Admit adds r and the readers that wait in the room. It reports false, and adds nobody, if the lease is
// not good enough for new readers.
func (c *Cohort) Admit(r Reader) bool {
	k := c.keeper
	k.mu.Lock()
	defer k.unlockAndReport(nil)
	now := k.now()
	if c.isEmpty() || !c.carrier.lasts(now) {
		return false
	}
	if k.failures > 0 || !r.Policy.WorthHolding(k.term, now) {
		return false // it may be lost soon
	}
	c.add(r)
	c.room.AdmitWaiters(c.add)
	return true
}

// Pin keeps the lease for a caller that has to ask the backend before Admit, even if all readers unlock
// meanwhile. It reports false if the lease has ended. Otherwise Unpin has to follow, before the next Pin.
func (c *Cohort) Pin() bool {
	k := c.keeper
	k.mu.Lock()
	defer k.unlockAndReport(nil)
	c.pinned = !c.isEmpty() && c.carrier.lasts(k.now())
	return c.pinned
}

// Unpin releases the lease if it has no readers. When ctx ends, that goes on in the background.
func (c *Cohort) Unpin(ctx context.Context) {
	k := c.keeper
	k.mu.Lock()
	defer k.unlockAndReport(nil)
	c.pinned = false
	if c.isEmpty() {
		c.room.Emptied()
		defer c.room.Gone()
		c.carrier.provisional = true // no caller would repeat this Unlock
		k.withoutLock(func() { _ = c.carrier.Unlock(ctx, time.Now()) })
	}
}

func (c *Cohort) isEmpty() bool { return len(c.readers) == 0 && !c.pinned }

// HasReaderSince reports whether a reader that began by the given time has not unlocked.
func (c *Cohort) HasReaderSince(t time.Duration) bool {
	c.keeper.mu.Lock()
	defer c.keeper.mu.Unlock()
	for s := range c.readers {
		if s.since <= t {
			return true
		}
	}
	return false
}

// Nest adds r alone to the cohort of the reader s, within whose section it runs. It reports false if s has
// ended.
func (s *Section) Nest(r Reader) bool {
	k := s.keeper
	k.mu.Lock()
	defer k.unlockAndReport(nil)
	if !s.lasts(k.now()) {
		return false
	}
	s.cohort.add(r)
	return true
}

// add begins the section of one more reader.
func (c *Cohort) add(r Reader) {
	k := c.keeper
	s := r.Section
	*s = Section{keeper: k, cohort: c}
	now := k.elapsed()
	s.setLimits(now, now, r.Policy)
	k.pool.leaps.sectionBegins()

	// The keeper's timer knows only the carrier. Status ends a section whose time is over.
	c.readers[s] = time.AfterFunc(r.Policy.MaxHold-LossMargin, func() { s.Status() })
	c.live++
}

// unlock is Section.Unlock of a reader.
func (c *Cohort) unlock(ctx context.Context, s *Section, begun time.Time) error {
	_, firstUnlock := c.readers[s]
	if firstUnlock {
		c.remove(s)
	}
	if c.last != s {
		return s.lossError() // the release is up to another reader
	}

	if firstUnlock {
		defer c.room.Gone() // also if the backend panics
	}
	var err error
	c.keeper.withoutLock(func() { err = c.carrier.Unlock(ctx, begun) })
	if errors.Is(err, backend.ErrLost) {
		s.noteLoss(c.carrier.loss.why, c.carrier.loss.cause)
	}
	return cmp.Or(s.lossError(), err)
}

// remove takes a reader that unlocks out of the cohort.
func (c *Cohort) remove(s *Section) {
	now := c.keeper.now()
	if s.lasts(now) {
		c.end(s, now.At)
	} else {
		c.room.Returned(s)
	}
	delete(c.readers, s)
	if !c.isEmpty() {
		c.stopIfAllOverdue(now)
		return
	}
	c.last = s
	c.room.Emptied()
}

// endIfDue is Section.endIfDue for a reader that has not ended.
func (c *Cohort) endIfDue(s *Section, now clock.Moment) {
	pastMaxHold := now.At >= s.maxHoldEnd-LossMargin
	leaseEndsFirst := c.carrier.validUntil(now) < s.maxHoldEnd
	if !pastMaxHold || leaseEndsFirst {
		c.carrier.endIfDue(now) // its end is that of all readers
		return
	}
	c.lose(s, min(now.At, s.maxHoldEnd), maxHold, nil)
	c.stopIfAllOverdue(now)
}

// stopIfAllOverdue lets the lease run out if only readers past their MaxHold are left. It is not
// released before they unlock, since they may still be at work.
func (c *Cohort) stopIfAllOverdue(now clock.Moment) {
	if c.live == 0 && len(c.readers) > 0 && c.carrier.lasts(now) {
		c.keeper.lose(now.At, maxHold, nil)
	}
}

// loseAll ends the readers when the carrier has ended. If any are left, the carrier was lost.
func (c *Cohort) loseAll() {
	for s := range c.readers {
		if !s.over {
			c.lose(s, c.carrier.ended, c.carrier.loss.why, c.carrier.loss.cause)
		}
	}
}

// lose ends one reader as lost. It stays in the cohort until it unlocks.
func (c *Cohort) lose(s *Section, at time.Duration, why Reason, cause error) {
	s.noteLoss(why, cause)
	c.end(s, at)
	c.room.Overdue(s)
	s.expectUnlock()
	c.keeper.lostReaders = append(c.keeper.lostReaders, s)
}

func (c *Cohort) end(s *Section, at time.Duration) {
	c.readers[s].Stop()
	c.live--
	s.end(at)
}
