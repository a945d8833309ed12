package sim

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/mutex"
)

// drawReaders adds random programs that use one read-write lock, and chooses which nodes support
// shared leases.
func (p *Plan) drawReaders() {
	r := newRandStream(p.Seed, 40)
	if p.Readers = r.percent(35); !p.Readers {
		return
	}
	sharing := []int{100, 100, 100, 100, 50, 0}[r.intN(6)]
	for i := range p.Nodes {
		p.Nodes[i].Shares = r.percent(sharing)
	}
	for i := range p.Clients {
		c := &p.Clients[i]
		for range 1 + r.intN(3) {
			var all []Step
			for range 2 + r.intN(4) {
				s := p.drawStep(&r)
				s.Verb, s.Key = []Verb{Read, Read, Read, ReadDo, ReadDo, TryRead, Hold, Lock, TryLock}[r.intN(9)], SharedKey
				if r.percent(3) && !p.Source {
					s.Verb = RevokeReaders
				}
				all = append(all, s)
			}
			c.Programs = append(c.Programs, all)
		}
	}
	if p.Wild == Stealing {
		for i := range p.Nodes {
			p.Faults = append(p.Faults, Fault{Kind: Steal, At: r.below(faultsEnd / 4), Node: i, Key: SharedKey})
		}
	}
}

// read holds the lock as a reader for one step.
func (u *stepRun) read(ctx context.Context, m *mutex.RWMutex) error {
	get := m.RHold
	switch u.step.Verb {
	case ReadDo:
		return u.readDo(ctx, m)
	case TryRead:
		get = m.TryRHold
	}
	h, err := get(ctx)
	if err == nil {
		u.useRecordedHold(u.c.w.log.beginRead(u.c, u.c.maxHold()), h, h.Unlock)
	}
	return err
}

// readDo reads within RDo, and makes a nested call of RDo there.
func (u *stepRun) readDo(ctx context.Context, m *mutex.RWMutex) error {
	var rec *hold
	err := m.RDo(ctx, func(hctx context.Context) error {
		h := mutex.FromContext(hctx)
		rec = u.c.w.log.beginRead(u.c, u.c.maxHold())
		rec.session = u.session
		u.c.schedulePoint(int(opApp), u.name[0], u.name[1])
		time.Sleep(u.step.Work)
		if rec.check(h, hctx) && !u.c.isDead() {
			err := m.RDo(hctx, func(context.Context) error { return nil })
			if err != nil && hctx.Err() == nil {
				u.c.w.log.recordBreach(Progress, "%v could not read once more: %v", rec, err)
			}
		}
		rec.end(h.Until(), h.Err() == nil)
		return nil
	})
	if rec == nil {
		return err
	}
	rec.checkUnlock(err, 0)
	return nil
}

// revokeReaders revokes the read-write lock, whether readers or a writer hold it.
func revokeReaders(ctx context.Context, s *mutex.Session) error {
	seen, err := s.Inspect(ctx, keyName(SharedKey))
	if err != nil || !seen.Held {
		return errors.Join(err, errNobody)
	}
	return s.Revoke(ctx, keyName(SharedKey), seen.Token)
}

// beginRead records that a goroutine of the client starts to read. A reader has no token that
// identifies its lease, so the ledger lets the reader rely on whichever of the client's read leases
// lasts longest.
func (l *ledger) beginRead(c *client, maxHold time.Duration) *hold {
	now := l.w.now()
	h := &hold{attempt: &attempt{owner: owner{c.id, SharedKey, 0}}, w: l.w, reader: true, askedAt: now, grantedAt: now, endedAt: now, maxHoldEnd: now + maxHold}
	l.mu.Lock()
	for a := range l.readLeases(c.id) {
		h.start = max(h.start, a.start)
	}
	until, _ := h.leaseEnds()
	l.holds = append(l.holds, h)
	l.reads++
	l.record("holds", c.id, -1, opApp, h.owner, 0, "reads")
	l.mu.Unlock()
	if now >= until && !l.w.wasStopped(c.id, h.start, now) {
		l.recordBreach(Truth, "%v was let read when the validity of its leases was over", h.owner)
	}
	return h
}

// readLeases yields the leases that a client was granted for readers; l.mu is held.
func (l *ledger) readLeases(client int) func(func(*attempt) bool) {
	return func(yield func(*attempt) bool) {
		for _, a := range l.attempts {
			if a.client == client && a.firstToken > 0 && l.w.isReader(a.owner) && !yield(a) {
				return
			}
		}
	}
}

// leaseEnds returns the end of validity and the timerDeadline of the hold's lease. l.mu is held.
func (h *hold) leaseEnds() (until, alarm time.Duration) {
	if !h.reader {
		return h.validityEnd, h.timerDeadline
	}
	for a := range h.w.log.readLeases(h.client) {
		until, alarm = max(until, a.validityEnd), max(alarm, a.timerDeadline)
	}
	return until, alarm
}

// checkPairWithReader does the work of checkPair if at least one of the two holds belongs to a
// reader.
func (l *ledger) checkPairWithReader(a, b *hold) {
	overlap := a.grantedAt <= b.grantedAt && b.grantedAt < a.endedAt && b.grantedAt < b.endedAt
	switch {
	case a.reader && b.reader:
		if overlap && a.client != b.client {
			l.readerOverlaps++
		}
	case a.session != nil && a.session == b.session && a.grantedAt <= b.grantedAt && b.grantedAt < a.workEndedAt:
		l.recordBreach(Apart, "%v and %v, of one session", a, b)
	case l.w.plan.Excludes() && (overlap || a.minHold > 0 && a.grantedAt <= b.grantedAt && b.grantedAt < a.keptUntil() && b.grantedAt < b.endedAt):
		l.recordBreach(Apart, "%v and %v", a, b)
	}
}

// checkReaders checks that both readers and writers can get the lock once the faults are over.
func (w *world) checkReaders() {
	p := w.plan
	if !p.Readers || !p.promisesProgress() {
		return
	}
	sharing := 0
	for _, n := range p.Nodes {
		if n.Shares {
			sharing++
		}
	}
	live := slices.DeleteFunc(slices.Clone(w.clients), (*client).isDead)
	patience := 2*p.TTL + time.Duration(len(live))*1500*ms
	if sharing == len(p.Nodes) {
		w.readTogether(live, patience)
	}
	if p.Clocks && (p.Waiters && p.Queues && sharing == 0 || (p.Queues || !p.Waiters) && sharing == len(p.Nodes)) {
		// Allow more time, since readers may notice the writer late. A waiting writer stops new
		// readers by locking a second key, the turnstile. With a token source each reader may get a
		// different token, and readers then check the turnstile only once in 32 leases.
		if p.Source && !p.Waiters {
			patience += 32 * p.TTL / 6
		}
		w.writeAmongReaders(live, patience)
	}
	w.waitAndCheckNothingLeft()
}

// readTogether makes all clients hold the read lock at once, for longer than a term. It then
// revokes their holds.
func (w *world) readTogether(clients []*client, patience time.Duration) {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	var holds []*mutex.Hold
	for _, c := range clients {
		if c.plan.RenewEvery < 0 {
			continue
		}
		h, err := c.currentSession().RWMutex(keyName(SharedKey)).With(mutex.LockOptions{MaxHold: day}).RHold(ctx)
		if err != nil {
			w.log.recordBreach(Progress, "client %d did not join the readers in %v: %v", c.id, patience, err)
			continue
		}
		rec := w.log.beginRead(c, day)
		holds = append(holds, h)
		defer func() {
			rec.end(h.Until(), h.Err() == nil)
			rec.checkUnlock(h.Unlock(context.Background()), 0)
		}()
	}
	time.Sleep(2 * w.plan.TTL)
	for _, h := range holds {
		if err := h.Err(); err != nil {
			w.log.recordBreach(Progress, "a reader did not outlast a term with all well: %v", err)
		}
	}
	if len(holds) == 0 || w.plan.Source || !w.plan.promisesValidity() {
		return
	}
	revoking, cancel := context.WithTimeout(context.Background(), 10*w.plan.TTL)
	defer cancel()
	if err := revokeReaders(revoking, clients[0].currentSession()); err != nil {
		w.log.recordBreach(Progress, "the readers were not revoked: %v", err)
	} else if slices.ContainsFunc(holds, func(h *mutex.Hold) bool { return h.Err() == nil }) {
		w.log.recordBreach(Apart, "a reader goes on after it was revoked")
	}
	// Wait until the lock has expired on any node outside the majority that revoked it.
	time.Sleep(w.plan.TTL + w.plan.TTL/50)
}

// writeAmongReaders checks that one client can write although all clients keep starting overlapping
// reads.
func (w *world) writeAmongReaders(clients []*client, patience time.Duration) {
	reading, stop := context.WithCancel(context.Background())
	var all sync.WaitGroup
	length := w.plan.TTL / 3
	for _, c := range clients {
		for i := range 2 {
			all.Go(func() {
				time.Sleep(time.Duration(i) * length / 2)
				for n := 0; reading.Err() == nil; n++ {
					c.schedulePoint(int(opApp), 60+i, n)
					u := &stepRun{c: c, step: Step{Verb: Read, Key: SharedKey, Timeout: patience, Writes: 1, Work: length}, name: [2]int{60 + i, n}}
					u.run()
				}
			})
		}
	}
	time.Sleep(2*length + 11)
	c := clients[int(w.plan.Seed)%len(clients)]
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	u := &stepRun{c: c, session: c.currentSession(), step: Step{Key: SharedKey, Writes: 1, Work: ms}, name: [2]int{62, 0}}
	h, err := c.currentSession().Mutex(keyName(SharedKey)).Hold(ctx)
	if stop(); err == nil {
		u.hold(h, h.Unlock)
	} else {
		w.log.recordBreach(Progress, "client %d did not get past the readers in %v: %v", c.id, patience, err)
	}
	all.Wait()
}

// Inspect supports only the key of the read-write lock. Revoke needs a token, and a reader's hold
// does not expose its token, so the simulation gets it from Inspect.
func (t *tap) Inspect(ctx context.Context, key string) (backend.Inspection, error) {
	if keyOf(key) != SharedKey {
		return backend.Inspection{}, errors.ErrUnsupported
	}
	t.c.schedulePoint(int(opInspect), SharedKey)
	seen, err := backend.Resolve(t.inner).Inspect(ctx, key)
	t.c.schedulePoint(int(opInspect), SharedKey, 1)
	return seen, err
}
