package lease

import (
	"context"
	"time"

	"github.com/distmutex/distmutex/internal/clock"
	"github.com/distmutex/distmutex/internal/sleep"
)

// schedule sets the timer for the next thing that is due. A timer that fires too early does no
// harm, so one that is set for an earlier time is left alone.
func (k *Keeper) schedule(now clock.Moment) {
	at, ok := k.stateEnd(now)
	if !ok {
		return
	}
	if k.renewAt != 0 {
		at = min(at, k.renewAt)
	}
	if k.describeAt != 0 {
		at = min(at, k.describeAt)
	}
	if k.timerAt != 0 && k.timerAt <= at {
		return
	}

	wait := sleep.Later(at - now.At)
	k.timerAt = now.At + wait
	if k.timer == nil {
		k.timer = time.AfterFunc(wait, k.tick)
	} else {
		k.timer.Reset(wait)
	}
}

// stateEnd returns the time at which the present state runs out, if it is one that does.
func (k *Keeper) stateEnd(now clock.Moment) (at time.Duration, ok bool) {
	switch k.state {
	case idle:
		return k.lingerEnd, k.lingerEnd != 0
	case held:
		return k.section.validUntil(now) - LossMargin, true
	case unconfirmed:
		return k.term.validUntil(now), true
	case minHolding:
		return min(k.section.minHoldEnd, k.lockedUntil(now)), true
	}
	return 0, false
}

func (k *Keeper) stopTimer() {
	if k.timerAt != 0 {
		k.timerAt = 0
		k.timer.Stop()
	}
}

// tick does what is due. It never waits for the backend, so a loss is noticed in time.
func (k *Keeper) tick() {
	k.mu.Lock()
	defer k.unlockAndReport(k.section)
	k.timerAt = 0
	now := k.now()

	if end, ok := k.stateEnd(now); ok && now.At >= end {
		k.runOut(now)
		return
	}
	if k.state == held {
		k.checkHandles()
	}
	if k.describeAt != 0 && now.At >= k.describeAt {
		k.startDescription()
	}
	if k.renewAt != 0 && now.At >= k.renewAt {
		k.startRenewal(now)
	}
	k.schedule(now)
}

// runOut acts when the time of stateEnd has come.
func (k *Keeper) runOut(now clock.Moment) {
	switch k.state {
	case idle:
		if k.pool.cfg.EndLinger(k.key, k) {
			k.discard(context.Background())
		}
	case held:
		k.section.endIfDue(now)
	case unconfirmed:
		k.endUnconfirmed(now)
	case minHolding:
		k.endMinHold(now)
	}
}

// renewNow brings the next renewal of a section forward, if one is planned. In any case the section ends
// if it has expired, as it may have while the machine was suspended.
func (k *Keeper) renewNow() {
	k.mu.Lock()
	isHeld := k.state == held
	if isHeld && k.renewAt != 0 {
		k.renewAt = k.elapsed()
	}
	k.mu.Unlock()
	if isHeld {
		k.tick()
	}
}
