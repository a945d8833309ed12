package sim

import (
	"context"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/bypass"
)

// waitingDriver is a driver whose node notifies waiters of releases.
type waitingDriver struct {
	_ bypass.Safe
	backend.Backend
}

func (w waitingDriver) Unwrap() backend.Backend { return w.Backend }

// Wait returns when the lock is free, was released or has expired, and after a while in any case. A
// caller with a ticket waits until it reaches the front of the queue.
func (w waitingDriver) Wait(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	d, _ := backend.As[*driver](w.Backend)
	o := d.owner(want)
	woken := make(chan wakeUp, 16)
	l := d.listen(o, want.Ticket, woken)
	defer d.n.removeListener(l)
	var hint backend.Lease
	for i := 0; ; i++ {
		r, _, err := d.roundTrip(ctx, opWait, o, func() reply { return d.n.pollLock(o, want.Ticket) })
		if err == nil && r.status == statusNo {
			if want.Ticket != "" {
				hint.Key = want.Key
			}
			var turn bool
			turn, err = d.await(ctx, o, i, r, want.Ticket, woken)
			if err == nil && !turn {
				continue
			}
		}
		if err != nil {
			return backend.Lease{}, d.wrapError(opWait, want, err)
		}
		return hint, nil
	}
}

// pollLock replies whether an acquire has a chance now.
func (n *node) pollLock(o owner, ticket string) reply {
	if ticket != "" {
		return n.wait(o, ticket)
	}
	now, l := n.clock(), n.lock(o.key)
	if l.IsFree() || l.Holder == o || l.Holder == noOwner && n.treatsAsReader(o) {
		return reply{status: statusYes, clock: now}
	}
	return reply{status: statusNo, clock: now, timeLeft: l.Ends - now}
}

// await waits for a notification or a timer. It returns true if the caller should try to acquire
// the lock, and false if it should poll again.
func (d *driver) await(ctx context.Context, o owner, nth int, r reply, ticket string, woken <-chan wakeUp) (bool, error) {
	rolls := newRandStream(d.w.plan.Seed, 3, d.c.id, d.n.id, o.key, o.n, nth)
	poll := time.NewTimer(min(rolls.between(200*ms, 400*ms), r.timeLeft+ms+time.Duration(r.queuePosition)*10*ms+rolls.below(10*ms)))
	defer poll.Stop()
	for {
		select {
		case x := <-woken:
			switch {
			case ticket == "", x.ticket == ticket && !x.lookAgain, x == wakeUp{} && r.queuePosition == 0:
				return true, nil
			case x.lookAgain:
				return false, nil
			}
		case <-poll.C:
			return ticket == "", nil
		case <-ctx.Done():
			time.Sleep(1 + rolls.below(50*time.Microsecond))
			return false, ctx.Err()
		}
	}
}

// listen subscribes to the wake-ups of the owner's key. It sends no message, since all waiters
// share one standing subscription.
func (d *driver) listen(o owner, ticket string, woken chan<- wakeUp) *listener {
	l := &listener{key: o.key, ticket: ticket}
	nth := 0
	l.notify = func(x wakeUp) {
		f := d.drawFate(opWake, o, nth)
		nth++
		if f.replyLost {
			return
		}
		d.reply(f, func() {
			select {
			case woken <- x:
			default:
			}
		})
	}
	d.n.mu.Lock()
	defer d.n.mu.Unlock()
	d.n.waiting = append(d.n.waiting, l)
	return l
}
