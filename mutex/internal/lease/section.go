package lease

import (
	"cmp"
	"context"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/clock"
)

// Section is one critical section under a lease. Its user allocates it, so that it can be a part of a
// larger value, and Keeper.Begin or a Cohort starts it. From then on its methods may be called
// concurrently, and also after it has ended.
type Section struct {
	keeper *Keeper
	token  backend.Token
	seat   Seat    // nil for a reader of a cohort
	cohort *Cohort // nil for any other section

	// The rest is guarded by keeper.mu.

	since      time.Duration // when the caller got the section
	maxHoldEnd time.Duration
	minHoldEnd time.Duration
	ended      time.Duration // set when it is over

	loss      *loss         // nil unless it was lost
	lostCh    chan struct{} // made by the first call of Lost
	listeners map[*Listener]struct{}
	watch     unlockWatch

	link     context.Context // for the observer; nil if that does not know the section
	busy     int32           // calls in progress; the observer learns of the end only after them
	reported bool            // the observer knows of the end

	provisional bool // see Claim.Provisional
	over        bool // it was unlocked, lost or exported
	unwatched   bool // no caller looks for a loss, so Config.Report is told
	muted       bool // see Mute
	watchEnded  bool // Unlock was called, or was reported as missing
}

// Key returns the key that is locked.
func (s *Section) Key() string { return s.keeper.key }

// Token returns the section's own token. It is zero for a reader of a cohort, and if the backend has none.
func (s *Section) Token() backend.Token { return s.token }

// Status is a snapshot of a Section.
type Status struct {
	Over  bool
	Loss  error     // from Errors.Lost; nil while the section lasts, and after an Unlock in time
	Until time.Time // the end of validity, or the time at which the section has ended

	// These two are by Config.Clock.
	Since time.Duration // when it began
	Limit time.Duration // it ends by then, however well its renewals go
}

// Status returns the state of the section. If its time is over, it ends now.
func (s *Section) Status() Status {
	k := s.keeper
	k.mu.Lock()
	defer k.unlockAndReport(s)
	wall := time.Now()
	now := k.pool.cfg.Clock.Moment(wall)
	s.endIfDue(now)

	end := s.validUntil(now)
	if s.over {
		end = s.ended
	}
	limit := s.maxHoldEnd
	if k.policy.RenewEvery < 0 {
		limit = end
	}
	return Status{Over: s.over, Loss: s.lossError(), Until: wall.Add(end - now.At), Since: s.since, Limit: limit}
}

// Deliver makes a provisional section the caller's: MaxHold and MinHold count from now.
func (s *Section) Deliver() {
	k := s.keeper
	k.mu.Lock()
	defer k.unlockAndReport(s)
	now := k.now()
	if s.lasts(now) {
		s.setLimits(now.At, now.At, k.policy)
		k.schedule(now)
	}
}

// Listener learns of the end of sections.
type Listener struct {
	// Ended gets the error of the loss, or context.Canceled if there was none.
	Ended func(why error)
}

// Listen has l told when the section ends, or at once if it has ended.
func (s *Section) Listen(l *Listener) {
	k := s.keeper
	k.mu.Lock()
	defer k.unlockAndReport(s)
	if s.lasts(k.now()) {
		s.addListener(l)
	} else {
		s.tell(l)
	}
}

// StopListening undoes Listen.
func (s *Section) StopListening(l *Listener) {
	s.keeper.mu.Lock()
	defer s.keeper.mu.Unlock()
	delete(s.listeners, l)
}

func (s *Section) addListener(l *Listener) {
	if s.listeners == nil {
		s.listeners = make(map[*Listener]struct{})
	}
	s.listeners[l] = struct{}{}
}

func (s *Section) tell(l *Listener) { l.Ended(cmp.Or(s.lossError(), context.Canceled)) }

// setLimits gives the section to its caller now.
func (s *Section) setLimits(now, maxHoldFrom time.Duration, p *Policy) {
	s.provisional = false
	s.since = now
	s.minHoldEnd = now + p.MinHold
	s.maxHoldEnd = maxHoldFrom + p.MaxHold
}

// validUntil returns the time at which the section ends unless the lease is renewed.
func (s *Section) validUntil(now clock.Moment) time.Duration {
	return min(s.keeper.term.validUntil(now), s.maxHoldEnd)
}

// end ends the section, and tells its listeners. The caller decides what becomes of the lease.
func (s *Section) end(at time.Duration) {
	s.over = true
	s.ended = at
	s.keeper.pool.leaps.sectionEnds()
	for l := range s.listeners {
		s.tell(l)
	}
	s.listeners = nil
}

// background returns the parent context of calls that nobody waits for.
func (s *Section) background() context.Context { return cmp.Or(s.link, context.Background()) }
