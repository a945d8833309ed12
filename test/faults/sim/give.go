package sim

import (
	"context"

	"github.com/distmutex/distmutex/mutex"
)

// give gives a hold to another client, which uses it. Then the giver, which knows of
// nothing, writes once more.
func (u *use) give(ctx context.Context, h *mutex.Hold) error {
	c, w := u.c, u.c.w
	rec := w.log.begin(c, gift, h.Token())
	c.point(int(opApp), u.name[0], u.name[1])
	w.resources[gift].write(rec)
	text, _, err := h.Export(ctx, w.plan.exportFor())
	if err != nil {
		// A renewal that has waited for the park begins in this instant, and would race with Unlock.
		c.point(int(opApp), 6, u.name[0], u.name[1])
	}
	rec.end(h.Until(), h.Err() == nil)
	if c.dead() {
		return nil
	}
	uctx, done := context.WithTimeout(context.Background(), w.plan.NodeTimeout)
	defer done()
	unlock := h.Unlock(uctx)
	if err != nil {
		rec.unlocked(unlock, c.plan.MinHold)
		return err
	}
	if unlock != nil {
		w.log.breach(Truth, "%v was given away, and its Unlock says %v", rec.owner, unlock)
	}
	if err := w.other(c).receives(ctx, u, text); err != nil {
		return err
	}
	w.resources[gift].write(rec)
	return nil
}

// receives takes over the hold that another client's step has exported.
func (c *client) receives(ctx context.Context, from *use, text mutex.Credential) error {
	c.point(int(opApp), 5, from.c.id, from.name[0], from.name[1])
	h, err := c.now().Import(ctx, text)
	if err != nil {
		return err
	}
	u := &use{c: c, step: from.step, name: [2]int{50 + from.name[0], from.name[1]}}
	u.hold(h, h.Unlock)
	return nil
}

// other is another client that lives, if there is one.
func (w *world) other(c *client) *client {
	for i := range w.clients {
		if other := w.clients[(c.id+1+i)%len(w.clients)]; !other.dead() {
			return other
		}
	}
	return c
}

// give has one client give a hold to another when the faults are over.
func (w *world) give() {
	if !w.plan.Gifts || !w.plan.progress() {
		return
	}
	c := w.other(w.clients[0])
	ctx, cancel := context.WithTimeout(context.Background(), 2*w.plan.TTL)
	defer cancel()
	u := &use{c: c, step: Step{Verb: Give, Key: gift, Writes: 1, Work: ms}, name: [2]int{5, 0}}
	h, err := c.now().Mutex(keyName(gift)).Hold(ctx)
	if err == nil {
		err = u.give(ctx, h)
	}
	if err != nil {
		w.log.breach(Progress, "client %d did not give its hold away: %v", c.id, err)
	}
	w.settle()
}
