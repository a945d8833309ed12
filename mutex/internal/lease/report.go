package lease

import "context"

// Announce tells the observer, if there is one, that the section has begun. The observer sees the calls and
// the end only of a section that was announced.
func (s *Section) Announce(ctx context.Context) {
	k := s.keeper
	if k.pool.cfg.Observe == nil {
		return
	}
	k.mu.Lock()
	s.link = context.WithoutCancel(ctx)
	s.busy++ // the news of its end must not overtake this one
	defer func() {
		s.busy--
		k.unlockAndReport(s)
	}()
	e := s.event(opAcquired)
	k.withoutLock(func() { k.pool.observeMoment(ctx, e, nil) })
}

// event describes an op of the section.
func (s *Section) event(op Op) Event {
	k := s.keeper
	e := Event{Op: op, Key: k.key, Link: s.link, Reader: k.policy.Reader}
	if !e.Reader {
		e.Token = s.token
	}
	switch {
	case op == opAcquired && !e.Reader:
		e.LeaseToken = k.term.Lease.Token
	case op == opRenew && k.state == held:
		e.Left = k.term.validFor(k.now())
		e.Term = validityOf(k.term.Lease.TTL)
	case op == opEnded:
		e.Held = max(s.ended-s.since, 0)
		if s.loss != nil {
			e.Why = s.loss.why
		}
	}
	return e
}

// observeMoment tells the observer of an event that takes no time.
func (p *Pool) observeMoment(ctx context.Context, e Event, err error) {
	_, end := p.cfg.Observe(ctx, e)
	end(err)
}

// report leaves an error for unlockAndReport.
func (k *Keeper) report(err error) { k.reports = append(k.reports, err) }

// unlockAndReport unlocks mu. Then it calls Config.Report, and tells the observer if s, which may be nil,
// or any readers have ended. Both may take their time, and call back.
func (k *Keeper) unlockAndReport(s *Section) {
	reports := k.reports
	k.reports = nil
	lostReaders := k.lostReaders
	k.lostReaders = nil
	if s != nil && s.endIsNews() {
		s.reported = true
		// The arguments are read now. The call comes last, even if Report panics.
		defer k.pool.observeMoment(s.link, s.event(opEnded), s.lossError())
	}
	k.mu.Unlock()

	for _, reader := range lostReaders {
		k.mu.Lock()
		k.unlockAndReport(reader)
	}
	for _, err := range reports {
		k.pool.cfg.Report(k.key, err)
	}
}

// endIsNews reports whether it is time to tell the observer of the section's end.
func (s *Section) endIsNews() bool {
	announced := s.link != nil
	return announced && s.over && s.busy == 0 && !s.reported
}
