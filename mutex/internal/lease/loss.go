package lease

import (
	"time"

	"github.com/distmutex/distmutex/internal/clock"
)

// loss says how a section was lost.
type loss struct {
	why   Reason
	cause error // may be nil
	err   error // made of both, and only once, so that every caller gets the same value
}

// Lost returns a channel that is closed when the section is lost, LossMargin before its validity ends at
// the latest. An Unlock in time does not close it.
func (s *Section) Lost() <-chan struct{} {
	k := s.keeper
	k.mu.Lock()
	defer k.unlockAndReport(s)
	s.endIfDue(k.now())
	if s.lostCh == nil {
		s.lostCh = make(chan struct{})
		if s.loss != nil {
			close(s.lostCh)
		}
	}
	return s.lostCh
}

// ReportLoss has Config.Report told once if the section is lost, or has been.
func (s *Section) ReportLoss() {
	k := s.keeper
	k.mu.Lock()
	defer k.unlockAndReport(s)
	if s.loss != nil && !s.reportsLoss() {
		k.report(s.loss.err)
	}
	s.unwatched = true
}

// Lose ends the section as lost, unless it has ended. A reader takes its whole cohort with it.
func (s *Section) Lose(why Reason, cause error) {
	k := s.keeper
	k.mu.Lock()
	defer k.unlockAndReport(s)
	now := k.now()
	if s.lasts(now) {
		k.lose(now.At, why, cause)
	}
}

// lasts calls endIfDue, and reports whether the section still has the lock.
func (s *Section) lasts(now clock.Moment) bool {
	s.endIfDue(now)
	return !s.over
}

// endIfDue ends the section as lost if its time is over. The timer does that, but it fires late after the
// machine was suspended, so everything that looks at a section does it too.
func (s *Section) endIfDue(now clock.Moment) {
	if s.over {
		return
	}
	if s.cohort != nil {
		s.cohort.endIfDue(s, now)
		return
	}
	end := s.validUntil(now)
	if now.At < end-LossMargin {
		return
	}
	k := s.keeper
	at := min(now.At, end)
	if end == s.maxHoldEnd {
		k.lose(at, maxHold, nil)
	} else {
		k.lose(at, expired, k.renewErr)
	}
}

// lose ends the section of a held lease as lost, and stops the renewals.
func (k *Keeper) lose(at time.Duration, why Reason, cause error) {
	s := k.section
	s.noteLoss(why, cause)
	s.end(at)
	s.seat.Overdue()
	s.expectUnlock()
	if why == taken {
		k.enter(done) // there is nothing to release
		return
	}
	// The holder may still be at work, so the release waits for Unlock or Close.
	k.enter(releasePending)
}

// noteLoss records the first loss. It does not end the section: one that was unlocked can still turn out
// to have been lost, by the answer to its release.
func (s *Section) noteLoss(why Reason, cause error) {
	if s.loss != nil {
		return
	}
	k := s.keeper
	s.loss = &loss{why: why, cause: cause, err: k.pool.cfg.Errors.Lost(k.key, why, cause)}
	if s.lostCh != nil {
		close(s.lostCh)
	}
	if s.reportsLoss() {
		k.report(s.loss.err)
	}
}

// reportsLoss reports whether the section's loss goes to Config.Report. MaxHold does even if there is a
// caller to return it to, since that caller probably hangs.
func (s *Section) reportsLoss() bool {
	reportsMaxHold := s.loss.why == maxHold && !s.muted
	return s.unwatched || reportsMaxHold
}

// lossError returns the error of the loss, or nil if there was none.
func (s *Section) lossError() error {
	if s.loss == nil {
		return nil
	}
	return s.loss.err
}
