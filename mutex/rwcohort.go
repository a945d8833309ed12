package mutex

import (
	"context"
	"errors"
	"time"

	"github.com/distmutex/distmutex/internal/clock"
)

// cohort is the goroutines of a session that read under one lease. To the keeper they are one hold
// without a MaxHold, the carrier. Each reader has a Hold of its own, which ends with the carrier at
// the latest. The last reader to unlock unlocks the carrier.
type cohort struct {
	k       *keeper
	carrier *Hold
	gate    *gate
	ttl     time.Duration // that its readers asked for
	since   time.Duration // by the session's clock
	shared  bool          // the backend lets other readers have the key too
	gone    chan struct{} // closed when all readers have unlocked, and the last has tried the release

	// The rest is guarded by k.mu.
	readers map[*Hold]*time.Timer // those that have not unlocked, each with the timer of its MaxHold
	live    int                   // how many of them have not ended
	last    *Hold                 // the reader that unlocked last
}

// beginCohort makes a cohort of the caller, whose hold it returns, and the readers behind it.
func beginCohort(call *lockCall, carrier *Hold) *Hold {
	k := carrier.k
	k.mu.Lock()
	defer k.mu.Unlock()
	c := &cohort{
		k: k, carrier: carrier, gate: call.gate, ttl: call.opts.TTL, since: carrier.since, shared: call.shared,
		gone: make(chan struct{}), readers: make(map[*Hold]*time.Timer),
	}
	carrier.provisional = false
	if k.s.observer != nil { // it sees the renewals and the release, but the ends of the readers only
		carrier.link, carrier.reported = context.WithoutCancel(call.ctx), true
	}
	k.s.gates.addCohort(c)
	h := c.add(call.opts)
	if carrier.over { // the process has stalled since the grant, or the session was closed
		c.loseAll()
		return h
	}
	carrier.listeners = map[*listener]struct{}{{ended: func(error) { c.loseAll() }}: {}}
	k.s.gates.admitReaders(c)
	return h
}

// admit adds the caller, which has passed the gate, and the readers behind it. It returns nil if the
// lease is not good enough for new readers.
func (c *cohort) admit(opts *settings) *Hold {
	k := c.k
	k.mu.Lock()
	defer k.unlockAndReport(nil)
	if now := k.s.clock.Now(); c.live == 0 || !k.lasts(c.carrier, now) || k.failures > 0 || !opts.worthHolding(k.term, now) {
		return nil
	}
	h := c.add(opts)
	k.s.gates.admitReaders(c)
	return h
}

// join adds a reader that has not passed the gate, within the hold of outer. It returns nil if that has ended.
func (c *cohort) join(outer *Hold, opts *settings) *Hold {
	c.k.mu.Lock()
	defer c.k.unlockAndReport(nil)
	if !outer.lasts() {
		return nil
	}
	return c.add(opts)
}

// limit returns when a reader's hold ends at the latest, by the session's clock.
func (c *cohort) limit(h *Hold) time.Duration {
	k := c.k
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.opts.RenewEvery < 0 {
		return min(h.maxHoldEnd, k.holdEnd(k.s.clock.Now()))
	}
	return h.maxHoldEnd
}

// unlock is Hold.Unlock of a reader.
func (c *cohort) unlock(ctx context.Context, h *Hold) (err error) {
	k := c.k
	k.mu.Lock()
	h.busy++ // the observer learns of the end when it is clear whether the lock was lost
	defer func() {
		h.busy--
		k.unlockAndReport(h)
	}()
	if _, first := c.readers[h]; first {
		if c.remove(h); c.last == h {
			defer close(c.gone)
		}
	}
	if c.last == h {
		k.withoutLock(func() { err = c.carrier.Unlock(ctx) })
		if lost, ok := errors.AsType[*LostError](err); ok {
			h.setLost(lost.Reason, lost.Err)
		}
	}
	if h.err != nil {
		return h.err
	}
	return err
}

// The methods below expect k.mu locked.

// add begins the hold of one more reader.
func (c *cohort) add(opts *settings) *Hold {
	k := c.k
	h := &Hold{k: k, cohort: c}
	now := k.s.clock.Elapsed()
	h.setLimits(now, now, opts)
	k.s.leaps.count(1)
	c.readers[h] = time.AfterFunc(opts.MaxHold-lossMargin, func() { _ = h.Err() })
	c.live++
	return h
}

// lasts is keeper.lasts for a reader that has not ended.
func (c *cohort) lasts(h *Hold, now clock.Moment) bool {
	if now.At < h.maxHoldEnd-lossMargin || h.maxHoldEnd > c.k.holdEnd(now) {
		return c.k.lasts(c.carrier, now)
	}
	c.lose(h, min(now.At, h.maxHoldEnd), MaxHold, nil)
	c.stopRenewing(now)
	return false
}

// remove takes a reader that unlocks out of the cohort.
func (c *cohort) remove(h *Hold) {
	now := c.k.s.clock.Now()
	if c.k.lasts(h, now) {
		c.end(h, now.At)
	} else {
		c.k.s.gates.removeOverdueReader(h)
	}
	if delete(c.readers, h); len(c.readers) > 0 {
		c.stopRenewing(now)
		return
	}
	c.last = h
	c.k.s.gates.removeCohort(c)
}

// stopRenewing lets the lease run out if only readers past their MaxHold are left. It is not
// released before they unlock, since they may still be at work.
func (c *cohort) stopRenewing(now clock.Moment) {
	if c.live == 0 && c.k.lasts(c.carrier, now) {
		c.k.lose(now.At, MaxHold, nil)
	}
}

// loseAll ends the readers when the carrier has ended.
func (c *cohort) loseAll() {
	for h := range c.readers {
		if !h.over { // then the carrier was not unlocked
			c.lose(h, c.carrier.ended, c.carrier.err.Reason, c.carrier.err.Err)
		}
	}
}

func (c *cohort) lose(h *Hold, at time.Duration, why Reason, cause error) {
	h.setLost(why, cause)
	c.end(h, at)
	c.k.s.gates.addOverdueReader(h)
	c.k.lostReaders = append(c.k.lostReaders, h)
}

func (c *cohort) end(h *Hold, at time.Duration) {
	c.readers[h].Stop()
	c.live--
	h.end(at)
}
