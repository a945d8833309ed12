package sim

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/distmutex/distmutex/mutex"
)

// groupKeys returns the keys of the group, in an order that depends on the step.
func (s *Step) groupKeys() []string {
	all := []string{"a", "b", "c"}
	n := s.Key % len(all)
	return append(all[n:len(all):len(all)], all[:n]...)
}

// holdSeveral takes several locks at once, and uses what each protects.
func (u *stepRun) holdSeveral(ctx context.Context, s *mutex.Session) error {
	var hs *mutex.Holds
	var err error
	if u.step.Verb == Slots {
		hs, err = s.Semaphore("pool", semaphoreSlots).Acquire(ctx, u.step.Key)
	} else {
		hs, err = s.All(u.step.groupKeys()...).Hold(ctx)
	}
	if err != nil {
		return err
	}
	c := u.c
	all := c.w.log.beginAll(c, hs)
	hctx, cancel := hs.Context(context.Background())
	defer cancel()
	stop := context.AfterFunc(hctx, func() {
		for _, rec := range all {
			rec.noteLoss()
		}
	})
	for i := range u.step.Writes {
		time.Sleep(u.step.Work)
		c.schedulePoint(int(opApp), u.name[0], u.name[1], i)
		if hctx.Err() != nil || c.isDead() {
			break
		}
		for _, rec := range all {
			c.w.resources[rec.key].write(rec)
		}
	}
	stop()
	for _, rec := range all {
		rec.end(rec.reliableUntil(), !errors.Is(context.Cause(hctx), mutex.ErrLost))
	}
	if c.isDead() {
		return nil
	}
	uctx, done := context.WithTimeout(context.Background(), c.w.plan.NodeTimeout)
	defer done()
	err = hs.Unlock(uctx)
	for _, rec := range all {
		rec.checkUnlock(err, 0)
	}
	return nil
}

// beginAll notes that the client has several locks now.
func (l *ledger) beginAll(c *client, hs *mutex.Holds) (all []*hold) {
	for key := numSingleKeys; key < numLocks; key++ {
		if token := hs.Token(keyName(key)); token > 0 {
			all = append(all, l.begin(c, key, token))
		}
	}
	return all
}

// checkSemaphoreLimit checks that at most semaphoreSlots slots were in use when the hold b was
// granted.
func (l *ledger) checkSemaphoreLimit(b *hold) {
	n := 0
	for _, a := range l.holds {
		if isSlot(a.key) && a.grantedAt <= b.grantedAt && b.grantedAt < a.endedAt {
			n++
		}
	}
	if isSlot(b.key) && n > semaphoreSlots && l.w.plan.Excludes() {
		l.recordBreach(Limit, "%d slots are in use with %v", n, b)
	}
}

// checkMultiKeyProgress has all live clients take several locks at once after the faults. They must
// not deadlock.
func (w *world) checkMultiKeyProgress() {
	if !w.plan.Several || !w.plan.promisesProgress() {
		return
	}
	var all sync.WaitGroup
	for _, c := range w.clients {
		if c.isDead() {
			continue
		}
		for i, verb := range []Verb{Slots, Group} {
			all.Go(func() {
				c.schedulePoint(int(opApp), 7, i)
				patience := 2*w.plan.TTL + time.Duration(len(w.clients))*1500*ms
				ctx, cancel := context.WithTimeout(context.Background(), patience)
				defer cancel()
				u := &stepRun{c: c, step: Step{Verb: verb, Key: semaphoreSlots - c.id%2, Writes: 1, Work: 5 * ms}, name: [2]int{7, i}}
				if err := u.holdSeveral(ctx, c.currentSession()); err != nil {
					w.log.recordBreach(Progress, "client %d did not get %v in %v: %v", c.id, &u.step, patience, err)
				}
			})
		}
	}
	all.Wait()
	w.waitAndCheckNothingLeft()
}
