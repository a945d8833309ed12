package sim

import (
	"context"

	"github.com/distmutex/distmutex/mutex"
)

// exportHold passes a hold to another client, which uses it. Then the exporter writes once more, as
// if it still held the lock.
func (u *stepRun) exportHold(ctx context.Context, h *mutex.Hold) error {
	c, w := u.c, u.c.w
	rec := w.log.begin(c, exportKey, h.Token())
	c.schedulePoint(int(opApp), u.name[0], u.name[1])
	w.resources[exportKey].write(rec)
	text, _, err := h.Export(ctx, w.plan.exportDuration())
	if err != nil {
		// The failed Export may have blocked a renewal, which starts at this instant. Pause
		// briefly, so that the renewal does not race with Unlock.
		c.schedulePoint(int(opApp), 6, u.name[0], u.name[1])
	}
	rec.end(h.Until(), h.Err() == nil)
	if c.isDead() {
		return nil
	}
	uctx, done := context.WithTimeout(context.Background(), w.plan.NodeTimeout)
	defer done()
	unlock := h.Unlock(uctx)
	if err != nil {
		rec.checkUnlock(unlock, c.plan.MinHold)
		return err
	}
	if unlock != nil {
		w.log.recordBreach(Truth, "%v was given away, and its Unlock says %v", rec.owner, unlock)
	}
	if err := w.nextLiveClient(c).importHold(ctx, u, text); err != nil {
		return err
	}
	w.resources[exportKey].write(rec)
	return nil
}

// importHold takes over the hold that another client's step has exported.
func (c *client) importHold(ctx context.Context, from *stepRun, text mutex.Credential) error {
	c.schedulePoint(int(opApp), 5, from.c.id, from.name[0], from.name[1])
	h, err := c.currentSession().Import(ctx, text)
	if err != nil {
		return err
	}
	u := &stepRun{c: c, step: from.step, name: [2]int{50 + from.name[0], from.name[1]}}
	u.hold(h, h.Unlock)
	return nil
}

// nextLiveClient returns the next client after c that is alive, or c if there is none.
func (w *world) nextLiveClient(c *client) *client {
	for i := range w.clients {
		if other := w.clients[(c.id+1+i)%len(w.clients)]; !other.isDead() {
			return other
		}
	}
	return c
}

// checkExport checks that one client can pass a hold to another after the faults.
func (w *world) checkExport() {
	if !w.plan.Gifts || !w.plan.promisesProgress() {
		return
	}
	c := w.nextLiveClient(w.clients[0])
	ctx, cancel := context.WithTimeout(context.Background(), 2*w.plan.TTL)
	defer cancel()
	u := &stepRun{c: c, step: Step{Verb: Give, Key: exportKey, Writes: 1, Work: ms}, name: [2]int{5, 0}}
	h, err := c.currentSession().Mutex(keyName(exportKey)).Hold(ctx)
	if err == nil {
		err = u.exportHold(ctx, h)
	}
	if err != nil {
		w.log.recordBreach(Progress, "client %d did not give its hold away: %v", c.id, err)
	}
	w.waitAndCheckNothingLeft()
}
