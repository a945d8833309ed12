package sim

import (
	"context"
	"errors"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/mutex"
)

// park keeps the owner's lock for at least d.
func (n *node) park(o owner, token backend.Token, d time.Duration) reply {
	r := reply{status: statusOf[n.lock(o.key).ParkFor(o, n.term(d), token)], clock: n.clock()}
	if r.status == statusYes {
		n.save()
	}
	return r
}

// tokenOf returns the token of the lock's holder, as Inspect reports it and Revoke expects it.
func (n *node) tokenOf(key int) backend.Token {
	switch l := n.lock(key); {
	case l.Holder.n < 0: // a revoked lock's placeholder owner stores the negated token
		return backend.Token(-l.Holder.n)
	case l.ReadersToken != 0:
		return l.ReadersToken
	case l.IsParked():
		return l.Park.Token
	default:
		return l.Counter
	}
}

func (n *node) inspect(key int) reply {
	l := n.lock(key)
	if l.IsFree() {
		return reply{status: statusFree, clock: n.clock()}
	}
	return reply{status: statusYes, clock: n.clock(), token: n.tokenOf(key), timeLeft: l.Ends - n.clock(), parked: l.IsParked(),
		shared: l.Holder == noOwner || l.Holder.client == revokedReadersClientID}
}

// Park implements backend.Parker.
func (d *driver) Park(ctx context.Context, held backend.Lease, park time.Duration, _ backend.Holder) error {
	o := d.owner(held)
	if d.isRetired(o) {
		return d.wrapError(opPark, held, backend.ErrLost)
	}
	r, _, err := d.roundTrip(ctx, opPark, o, func() reply {
		r := d.n.park(o, held.Token, d.termOnNode(park))
		d.w.log.recordRenewReply(d.n.id, o, r)
		return r
	})
	if err == nil && r.status != statusYes {
		err = backend.ErrLost
	}
	if err != nil {
		return d.wrapError(opPark, held, err)
	}
	return nil
}

// Inspect implements backend.Inspector. Unless Plan.Parks is set, it supports only the key of the
// read-write lock. The quorum calls Inspect to recognize locks that remain on a minority of nodes,
// and to decide between two competing transfers.
func (d *driver) Inspect(ctx context.Context, key string) (backend.Inspection, error) {
	if !d.w.plan.Parks && keyOf(key) != SharedKey {
		return backend.Inspection{}, errors.ErrUnsupported
	}
	k := keyOf(key)
	r, _, err := d.roundTrip(ctx, opInspect, owner{d.c.id, k, 0}, func() reply { return d.n.inspect(k) })
	if err != nil {
		return backend.Inspection{}, d.wrapError(opInspect, backend.Lease{Key: key}, err)
	}
	seen := backend.Inspection{Held: r.status == statusYes, Token: r.token, Left: r.timeLeft, Parked: r.parked, Waiting: -1}
	if r.shared {
		seen.Readers = 1 // the simulation does not need the exact number of readers
	}
	return seen, nil
}

func (w waitingDriver) Park(ctx context.Context, held backend.Lease, d time.Duration, by backend.Holder) error {
	return backend.Resolve(w.Backend).Park(ctx, held, d, by)
}

func (w waitingDriver) Inspect(ctx context.Context, key string) (backend.Inspection, error) {
	return backend.Resolve(w.Backend).Inspect(ctx, key)
}

func (t *tap) Park(ctx context.Context, held backend.Lease, d time.Duration, by backend.Holder) error {
	if !t.c.w.plan.Parks {
		return errors.ErrUnsupported
	}
	o, nth := t.begin(opPark, held)
	err := backend.Resolve(t.inner).Park(ctx, held, d, by)
	switch {
	case err == nil:
		t.c.w.log.recordPark(o, held.Start.Sub(t.c.w.begun), d)
	case errors.Is(err, backend.ErrLost):
		t.c.w.log.checkLoss(o)
	}
	t.end(opPark, o, nth, err)
	return err
}

// recordPark records a successful Park, and checks that a majority keeps the key locked for the
// duration of the park. It leaves the holder's recorded validity unchanged, so the checks fail if
// package mutex wrongly extends a hold's validity after Park.
func (l *ledger) recordPark(o owner, start, d time.Duration) {
	until := start + validPartOf(d) - l.w.clients[o.client].suspendedSince(start)
	l.mu.Lock()
	a := l.attemptOf(o)
	a.parkedUntil = max(a.parkedUntil, until)
	l.mu.Unlock()
	l.checkMajorityKeeps(o, until)
}

// checkNightlyJob runs after the faults. It checks a job whose MinHold parks its key, so that the
// key stays locked for much longer than any TTL. Each run of the job has its own short-lived
// session.
//
// The key must stay locked when a minority of the nodes restart. If the session stays open, the key
// must survive restarts of all nodes. Finally checkNightlyJob revokes the lock while one node is
// down, and then removes that node's stale copy.
func (w *world) checkNightlyJob() {
	if p := w.plan; !p.Parks || !p.promisesValidity() || p.Source || len(w.nodes) < 3 {
		return // with an external token source, the nodes don't know the tokens
	}
	r := newRandStream(w.plan.Seed, 19)
	c := w.nextLiveClient(w.clients[0])
	first, token, err := c.runNightly()
	if err != nil {
		w.log.recordBreach(Progress, "client %d did not run the nightly job: %v", c.id, err)
		return
	}
	restarts := len(w.nodes)
	if r.percent(50) {
		c.closeNightlySession(first)
		restarts -= w.plan.majority()
	}
	for i, begin := 0, r.intN(len(w.nodes)); i < restarts; i++ {
		w.nodes[(begin+i)%len(w.nodes)].applyFault(Fault{Kind: Wipe, For: ms})
		time.Sleep(quarantineTime + maxTTL)
	}
	c.closeNightlySession(first)
	c = w.nextLiveClient(c)
	if _, _, err := c.runNightly(); !errors.Is(err, backend.ErrHeld) {
		w.log.recordBreach(Exclusion, "after %d restarts, client %d gets %v for the parked job", restarts, c.id, err)
	}
	c.revokeNightlyLock(token, restarts == len(w.nodes), w.nodes[r.intN(len(w.nodes))])
	w.waitAndCheckNothingLeft()
}

// runNightly runs the job in a new session. If the job ran, it returns the session, which is still
// open.
func (c *client) runNightly() (s *mutex.Session, token backend.Token, err error) {
	s, err = mutex.NewSession(c.layers, &mutex.Options{TTL: c.w.plan.TTL, Wait: c.newBackOff, MinHold: time.Minute, MaxHold: c.maxHold(), Report: c.ignoreReport})
	if err != nil {
		return nil, 0, err
	}
	ctx, cancel := context.WithTimeout(context.Background(), 10*c.w.plan.TTL)
	defer cancel()
	err = s.Mutex(keyName(nightlyKey)).TryDo(ctx, func(ctx context.Context) error {
		token = mutex.FromContext(ctx).Token()
		return nil
	})
	if err != nil {
		c.closeNightlySession(s)
		return nil, 0, err
	}
	return s, token, nil
}

func (c *client) closeNightlySession(s *mutex.Session) {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
	defer cancel()
	if err := s.Close(ctx); err != nil {
		c.w.log.recordBreach(Quiet, "client %d did not close its nightly job: %v", c.id, err)
	}
	c.schedulePoint(int(opApp), 19)
}

// checkStaleLockNotReportedHeld crashes nodes until a bare majority is left, including leftover,
// which has a stale copy of the lock. It then runs the nightly job, which must fail with
// ErrUnavailable, not ErrHeld.
func (c *client) checkStaleLockNotReportedHeld(leftover *node) {
	w, crash := c.w, Fault{Kind: Crash, For: time.Hour}
	var down []*node
	for i := range len(w.nodes) - w.plan.majority() {
		down = append(down, w.nodes[(leftover.id+1+i)%len(w.nodes)])
		down[i].applyFault(crash)
	}
	if _, _, err := c.runNightly(); errors.Is(err, backend.ErrHeld) || !errors.Is(err, backend.ErrUnavailable) {
		w.log.recordBreach(Truth, "a leftover and %d dead nodes are said to be %v", len(down), err)
	}
	for _, n := range down {
		n.restart(crash)
	}
	// Give the restarted nodes time to receive the releases that they missed.
	time.Sleep(3 * w.plan.NodeTimeout)
}

// revokeNightlyLock revokes the nightly job's lock. If onAll says that every node has the lock, it
// takes one node down during the revocation, and then checks that a second Revoke removes that
// node's stale copy.
func (c *client) revokeNightlyLock(token backend.Token, onAll bool, missed *node) {
	w := c.w
	revoke := func() error {
		ctx, cancel := context.WithTimeout(context.Background(), 10*w.plan.TTL)
		defer cancel()
		return c.currentSession().Revoke(ctx, keyName(nightlyKey), token)
	}
	crash := Fault{Kind: Crash, For: time.Hour}
	if onAll {
		missed.applyFault(crash)
	}
	if err := revoke(); err != nil {
		w.log.recordBreach(Progress, "client %d did not revoke the parked job: %v", c.id, err)
	}
	if onAll {
		// Wait until no request to the crashed node is in flight.
		time.Sleep(2 * w.plan.NodeTimeout)
		missed.restart(crash)
		c.checkStaleLockNotReportedHeld(missed)
		// Revoke again, to remove the restarted node's stale copy. Accept ErrLost, which Revoke
		// returns if that node answers late. If the copy remains, checkNothingLeft reports it.
		if err := revoke(); err != nil && !errors.Is(err, backend.ErrLost) {
			w.log.recordBreach(Progress, "client %d did not remove the leftover: %v", c.id, err)
		}
	}
}
