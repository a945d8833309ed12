package sim

import (
	"context"
	"errors"
	"time"

	"github.com/distmutex/distmutex/fencing"
	"github.com/distmutex/distmutex/mutex"
)

// makeFirstContact makes one call before the programs start, if nodes report their identity.
// Otherwise all early calls would wait for the identities, and then resume in the same instant.
func (c *client) makeFirstContact() {
	if !c.w.plan.Identify {
		return
	}
	c.schedulePoint(int(opApp))
	u := &stepRun{c: c, step: Step{Verb: TryLock, Timeout: c.w.plan.NodeTimeout, Writes: 1}, name: [2]int{9, 0}}
	u.run()
}

// run is one goroutine of the client's program.
func (c *client) run(id int) {
	for i, s := range c.plan.Programs[id] {
		time.Sleep(s.Pause + time.Duration(1+c.id))
		c.schedulePoint(int(opApp), id, i)
		if now := c.w.now(); now >= faultsEnd || c.isDead() {
			return
		}
		u := &stepRun{c: c, step: s, name: [2]int{id, i}}
		u.run()
	}
}

// stepRun is the execution of one step of a program.
type stepRun struct {
	c    *client
	step Step
	name [2]int

	session *mutex.Session
}

func (u *stepRun) run() {
	ctx, cancel := context.WithTimeout(context.Background(), u.step.Timeout)
	defer cancel()
	s := u.c.currentSession()
	u.session = s
	if u.step.Verb == Close {
		u.close(ctx, s)
		return
	}
	m := s.Mutex(keyName(u.step.Key))
	begun := u.c.w.now()
	var err error
	switch u.step.Verb {
	case Slots, Group:
		err = u.holdSeveral(ctx, s)
	case Job:
		err = u.do(ctx, jobKey, u.c.jobSession.Mutex(keyName(jobKey)).TryDo, u.c.w.plan.Every)
	case Give:
		var h *mutex.Hold
		if h, err = s.Mutex(keyName(exportKey)).Hold(ctx); err == nil {
			_ = u.exportHold(ctx, h) // ignore the error: faults may make the export fail
		}
	case Revoke:
		_ = u.revoke(ctx, s) // ignore the error: often there is no holder to revoke
	case Read, TryRead, ReadDo:
		err = u.read(ctx, s.RWMutex(keyName(u.step.Key)))
	case RevokeReaders:
		_ = revokeReaders(ctx, s) // ignore the error: often there is no holder to revoke
	case Lead:
		err = u.lead(ctx, s)
	case Do:
		err = u.do(ctx, u.step.Key, m.Do, u.c.plan.MinHold)
	case Hold:
		var h *mutex.Hold
		if h, err = m.Hold(ctx); err == nil {
			u.hold(h, h.Unlock)
		}
	default:
		lock := m.Lock
		if u.step.Verb == TryLock {
			lock = m.TryLock
		}
		if err = lock(ctx); err == nil {
			if h := m.Current(); h != nil {
				u.hold(h, m.Unlock)
			}
		}
	}
	if err != nil {
		u.checkLockError(ctx, begun, err)
	}
}

// do calls run, a method such as Do or TryDo, with a function that writes to the key's resource. It
// records the hold and checks the result.
func (u *stepRun) do(ctx context.Context, key int, run func(context.Context, func(context.Context) error) error, kept time.Duration) error {
	var rec *hold
	err := run(ctx, func(hctx context.Context) error {
		token, _ := fencing.FromContext(hctx)
		rec = u.c.w.log.begin(u.c, key, token)
		defer context.AfterFunc(hctx, rec.noteLoss)()
		for i := range u.step.Writes {
			u.c.schedulePoint(int(opApp), u.name[0], u.name[1], i)
			if hctx.Err() != nil || u.c.isDead() {
				break
			}
			time.Sleep(u.step.Work)
			u.c.w.resources[key].write(rec)
		}
		rec.end(rec.reliableUntil(), mutex.FromContext(hctx).Err() == nil) // Close ends hctx before the hold
		return nil
	})
	if rec != nil {
		rec.checkUnlock(err, kept)
		return nil
	}
	return err
}

// close closes the session, even if other goroutines are using it, and opens a new one.
func (u *stepRun) close(ctx context.Context, s *mutex.Session) {
	if err := s.Close(ctx); err != nil {
		u.c.w.log.event("client", u.c.id, "close: unknown outcome")
	}
	if err := u.c.openSession(); err != nil {
		u.c.w.log.recordBreach(Truth, "a session did not open: %v", err)
	}
}

// checkLockError checks the error of a Lock. The call must return promptly when its context ends,
// and must not report a deadline before then.
func (u *stepRun) checkLockError(ctx context.Context, begun time.Duration, err error) {
	w := u.c.w
	ended := ctx.Err() != nil
	late := w.now() - begun - u.step.Timeout
	switch {
	case errors.Is(err, mutex.ErrLost):
		w.log.recordBreach(Truth, "client %d: Lock says %v", u.c.id, err)
	case !ended && errors.Is(err, context.DeadlineExceeded):
		w.log.recordBreach(Truth, "client %d: Lock says %v, and its context has not ended", u.c.id, err)
	case ended && late > 5*ms && !w.wasStopped(u.c.id, begun+u.step.Timeout, w.now()):
		w.log.recordBreach(Truth, "client %d: Lock returned %v after its context ended", u.c.id, late)
	}
}

// hold uses the resource while the lock is held, and unlocks.
func (u *stepRun) hold(h *mutex.Hold, unlock func(context.Context) error) {
	u.useRecordedHold(u.c.w.log.begin(u.c, u.step.Key, h.Token()), h, unlock)
}

// useRecordedHold is like hold, for a hold that the ledger has already recorded. A reader writes
// nothing.
func (u *stepRun) useRecordedHold(rec *hold, h *mutex.Hold, unlock func(context.Context) error) {
	c := u.c
	rec.session = u.session
	ctx, cancel := h.Context(context.Background())
	defer cancel()
	stop := context.AfterFunc(ctx, rec.noteLoss)
	for i := range u.step.Writes {
		time.Sleep(u.step.Work)
		c.schedulePoint(int(opApp), u.name[0], u.name[1], i)
		if c.isDead() || !rec.check(h, ctx) {
			break
		}
		if i == u.step.Writes-1 {
			time.Sleep(u.step.Stop) // simulates a pause between the hold's check and the write
		}
		if !c.isDead() && !rec.reader {
			c.w.resources[u.step.Key].write(rec)
		}
	}
	if u.step.Keep || c.isDead() {
		<-ctx.Done()
		c.schedulePoint(int(opApp), u.name[0], u.name[1])
	}
	stop()
	lasts := h.Err() == nil
	rec.end(h.Until(), lasts)
	if c.isDead() {
		return
	}
	uctx, done := context.WithTimeout(context.Background(), c.w.plan.NodeTimeout)
	defer done()
	if u.step.Hasty {
		done()
	}
	kept := c.plan.MinHold
	if rec.reader {
		kept = 0
	}
	rec.checkUnlock(unlock(uctx), kept)
}

// lockAndCancel starts a Lock and cancels it at a random moment. That must leave nothing behind.
func (c *client) lockAndCancel(key int) {
	r := newRandStream(c.w.plan.Seed, 8, c.id, key)
	u := &stepRun{c: c, step: Step{Verb: Hold, Key: key, Timeout: 1 + r.below(5*c.w.plan.Latency), Writes: 1}, name: [2]int{8, key}}
	u.run()
}

// checkGetsLock checks that the client gets a lock in good time after the faults.
func (c *client) checkGetsLock(key int) {
	w := c.w
	time.Sleep(time.Duration(1 + 100*c.id + key))
	c.lockAndCancel(key)
	patience := 2*w.plan.TTL + time.Duration(len(w.clients))*1500*ms
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	m := c.currentSession().Mutex(keyName(key))
	h, err := m.Hold(ctx)
	if err != nil && w.plan.Mode == Jump {
		// Try again. The quorum may have needed the first call to learn which node's clock has
		// jumped.
		h, err = m.Hold(ctx)
	}
	switch {
	case err != nil && !w.plan.promisesProgress():
		// Wait until the session has left the queue. After missed deadlines, it keeps its place
		// there for a grace period.
		time.Sleep(250 * ms)
		return
	case err != nil:
		w.log.recordBreach(Progress, "client %d did not get lock %d in %v: %v", c.id, key, patience, err)
		return
	}
	rec := w.log.begin(c, key, h.Token())
	time.Sleep(5 * ms)
	w.resources[key].write(rec)
	rec.end(h.Until(), h.Err() == nil)
	if err := h.Unlock(ctx); err != nil {
		w.log.recordBreach(Truth, "%v was not unlocked with all well: %v", rec.owner, err)
	}
}
