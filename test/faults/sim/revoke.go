package sim

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/mutex"
)

// revoke gives the lock to a placeholder owner for the rest of its term, if the holder has this
// token.
func (n *node) revoke(key int, token backend.Token) reply {
	l, now := n.lock(key), n.clock()
	if len(l.Readers()) > 0 {
		return n.revokeReaders(key, token)
	}
	r := reply{status: statusYes, clock: now}
	// The placeholder owner belongs to the holder's client, so that suspending that client still
	// shortens the lock's term.
	nobody := owner{l.Holder.client, key, -int(token)}
	switch {
	case l.Holder == noOwner, l.Holder != nobody && n.tokenOf(key) != token:
		r.status = statusFree
	case l.Holder != nobody:
		n.forgottenOwners[l.Holder] = true
		n.addTombstone(l.Holder)
		l.Holder = nobody
		l.EndPark()
		n.save()
	}
	r.timeLeft = max(l.Ends-now, 0)
	return r
}

// Revoke implements backend.Revoker.
func (d *driver) Revoke(ctx context.Context, key string, token backend.Token) (time.Duration, error) {
	k := keyOf(key)
	r, _, err := d.roundTrip(ctx, opRevoke, owner{d.c.id, k, 0}, func() reply { return d.n.revoke(k, token) })
	if err == nil && r.status != statusYes {
		err = backend.ErrLost
	}
	if err != nil {
		return 0, d.wrapError(opRevoke, backend.Lease{Key: key}, err)
	}
	return r.timeLeft, nil
}

func (w waitingDriver) Revoke(ctx context.Context, key string, token backend.Token) (time.Duration, error) {
	return backend.Resolve(w.Backend).Revoke(ctx, key, token)
}

func (t *tap) Revoke(ctx context.Context, key string, token backend.Token) (time.Duration, error) {
	t.c.schedulePoint(int(opRevoke), keyOf(key))
	left, err := backend.Resolve(t.inner).Revoke(ctx, key, token)
	t.c.schedulePoint(int(opRevoke), keyOf(key), 1)
	return left, err
}

var errNobody = errors.New("nobody has the lock")

// revoke revokes the current hold. It records a breach if the holder still considers the hold valid
// after Revoke has succeeded.
func (u *stepRun) revoke(ctx context.Context, s *mutex.Session) error {
	w := u.c.w
	h := w.log.holder(revokeKey)
	if h == nil {
		return errNobody
	}
	err := s.Revoke(ctx, keyName(revokeKey), h.token)
	if err == nil && w.plan.Excludes() && w.log.holder(revokeKey) == h && w.now() < h.validUntil() {
		w.log.recordBreach(Exclusion, "%v was revoked, and lasts until %v", h.owner, roundToMicros(h.validUntil()))
	}
	return err
}

// holder returns the latest hold of the key, or nil if that hold has ended.
func (l *ledger) holder(key int) *hold {
	l.mu.Lock()
	defer l.mu.Unlock()
	for i := len(l.holds) - 1; i >= 0; i-- {
		if h := l.holds[i]; h.key == key {
			if h.endedAt > h.grantedAt || h.lostAt > 0 {
				return nil
			}
			return h
		}
	}
	return nil
}

// checkRevoke checks, after the faults, that a lock can be revoked from a client that never
// unlocks, while another client waits for it.
func (w *world) checkRevoke() {
	if !w.plan.Revokes || !w.plan.promisesProgress() {
		return
	}
	a := w.nextLiveClient(w.clients[0])
	b := w.nextLiveClient(a)
	if a == b {
		return
	}
	var all sync.WaitGroup
	takes := func(c *client, after time.Duration, keep bool) {
		u := &stepRun{c: c, step: Step{Verb: Hold, Key: revokeKey, Timeout: 10 * w.plan.TTL, Writes: 1, Work: ms, Keep: keep}, name: [2]int{4, c.id}}
		all.Go(func() {
			time.Sleep(after)
			u.run()
		})
	}
	takes(a, 1, true)
	takes(b, 40*ms, false)
	time.Sleep(60*ms + 7)
	u := &stepRun{c: b, name: [2]int{3, b.id}}
	ctx, cancel := context.WithTimeout(context.Background(), 3*w.plan.TTL)
	defer cancel()
	if err := u.revoke(ctx, b.currentSession()); err != nil {
		w.log.recordBreach(Progress, "client %d did not revoke the hold of client %d: %v", b.id, a.id, err)
	}
	all.Wait()
	// Wait until the lock has expired on any node outside the majority that revoked it.
	time.Sleep(w.plan.TTL + w.plan.TTL/50)
	w.waitAndCheckNothingLeft()
}
