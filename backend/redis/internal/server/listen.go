package server

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/wake"
)

// Listener receives the notifications of one waiter, and says when the waiter polls.
type Listener struct {
	*wake.Waiter
	Subscriber    *wake.Subscriber // of the key's primary
	PublishDenied bool             // scripts may not publish, so a release may send no message
	began         time.Time
}

// Listen subscribes a waiter for key to the channels. address is its name in the messages to an inbox, or
// empty if it joins no queue. The waiter has to call Leave.
func (s *Server) Listen(ctx context.Context, key, address string, channels ...string) (l Listener, err error) {
	l.began = time.Now()
	if l.Subscriber, err = s.Subscriber(key, s.MainSubscriber); err == nil {
		l.Waiter, err = l.Subscriber.Listen(ctx, address, channels...)
	}
	return l, err
}

// WaitForHint returns when an Acquire has a chance. It returns at once if look finds the lock free.
// Otherwise it waits until the lock is released, the holder's term ends, or the next poll is due.
func (l Listener) WaitForHint(ctx context.Context, want backend.Lease, look func() (Reply, error)) (seen backend.Lease, err error) {
	hint := backend.Lease{Ticket: want.Ticket}
	var last Reply
	for began := time.Now(); ; {
		r, err := look()
		switch {
		case err != nil:
			return seen, last.ExplainNoExpiry(ctx, err)
		case r.Outcome == Succeeded:
			return hint, nil
		}
		last = r
		seen.Key = want.Key
		told, err := l.Wait(ctx, min(l.DelayOutsideQueue(r), 2*pollInterval-time.Since(began)))
		if err != nil {
			return seen, r.ExplainNoExpiry(ctx, err)
		}

		// While another library holds the lock, poll again instead of returning a hint. Such polls
		// are frequent, and a poll costs less than the Acquire that a hint would cause.
		lookAgain := r.Foreign && len(told) == 0 && time.Since(began) < pollInterval
		if !lookAgain {
			return hint, nil
		}
	}
}

// Waiters also poll, since no notification is sent when a term ends or a plain client deletes the
// lock. Random jitter stretches each poll interval to up to twice the value given here.
const (
	// pollInterval applies while notifications arrive. Waiters further back in the queue poll less
	// often.
	pollInterval = time.Second

	// fallbackPollInterval applies while no notifications arrive.
	fallbackPollInterval = 200 * time.Millisecond

	// frontPollInterval is the first waiter's initial interval if scripts may not publish.
	frontPollInterval = 20 * time.Millisecond

	// foreignPollInterval applies while another library holds the lock. On average, a waiter then
	// asks as often as redsync does.
	foreignPollInterval = 100 * time.Millisecond

	// expirySpread bounds a random delay after the end of a term, so that waiters don't all ask at
	// once.
	expirySpread = 10 * time.Millisecond
)

func jitter(d time.Duration) time.Duration { return d + rand.N(d) }

// A waiter's poll interval grows with its position, to 1+maxExtraPollIntervals times the usual
// interval at farPosition and beyond.
const (
	farPosition           = 32
	maxExtraPollIntervals = 4
)

// pollDelay returns how long a waiter sleeps before it asks again: until the holder's term has
// ended or the next poll is due. At the end of a term, the first waiter wakes first.
func (r *Reply) pollDelay() time.Duration {
	ahead := time.Duration(max(r.Position, 0))
	interval := pollInterval
	switch {
	case r.Foreign && ahead < 2: // the second waiter polls often too, in case the first leaves
		interval = foreignPollInterval
	case r.Position < 0:
		interval = fallbackPollInterval
	}
	d := jitter(interval + interval*maxExtraPollIntervals*min(ahead, farPosition)/farPosition)
	if r.Left >= 0 {
		d = min(d, r.Left+time.Millisecond+rand.N(expirySpread)+ahead*expirySpread)
	}
	return d
}

// DelayOutsideQueue returns the pause of a waiter after the reply r. DelayInQueue may shorten it.
func (l Listener) DelayOutsideQueue(r Reply) time.Duration {
	if l.PublishDenied || !l.Live() {
		r.Position = -1 // poll often, since no notifications arrive
	}
	return r.pollDelay()
}

// DelayInQueue returns how long a queued waiter pauses before its next poll, after the reply r.
//
// If scripts may not publish, a released lock stays idle until the first waiter polls. So the
// waiters at the front poll faster. They slow down again once they have waited so long that the
// idle time hardly matters.
func (l Listener) DelayInQueue(r Reply) time.Duration {
	usual := l.DelayOutsideQueue(r)
	if !l.PublishDenied || r.Position < 0 {
		return usual
	}
	byPosition := frontPollInterval * time.Duration(1+min(r.Position, farPosition))
	return min(usual, jitter(max(byPosition, time.Since(l.began)/8)))
}
