package redis

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// Wait joins the line of waiters and returns with a grant: the release of a key passes
// it to the one that has waited longest, in the same step. Waiters poll seldom, unless
// the server's notifications don't arrive.
//
// With Options.Unordered, on a node of a quorum, and where the client reaches
// several servers, Wait returns with a hint instead: when the key is free or was
// released, when its holder's term has ended, or after two seconds at the latest. In
// the queue of a quorum, the hint is that it is the turn of want.Ticket.
//
// It uses the caller's goroutine alone: one connection serves all waiters of the
// Backend.
func (b *Backend) Wait(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	if err := b.validate(want); err != nil {
		return backend.Lease{}, err
	}
	got, err := b.protocol.wait(ctx, want)
	if err != nil {
		failed := b.wrap(ctx, "wait", want.Key, err)
		if errors.Is(err, errNoExpiry) { // wrap keeps only the end of ctx
			failed.Err = fmt.Errorf("%w: %w", failed.Err, errNoExpiry)
		}
		return got, failed
	}
	return got, nil
}

func (s scripted) wait(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	return s.waitForHint(ctx, want, func() (reply, error) {
		return s.runScript(ctx, waitScript, []string{want.Key}, s.value(want))
	})
}

// Waiters poll besides, since no notification is sent when a term ends, or when a plain
// client deletes the lock. A pause lasts up to twice its interval.
const (
	pollInterval = time.Second            // while notifications arrive; longer further back in line
	fallbackPoll = 200 * time.Millisecond // while they don't
	expirySpread = 10 * time.Millisecond  // after the end of a term, so that not all ask at once
)

func jitter(d time.Duration) time.Duration { return d + rand.N(d) }

// waitForHint returns when an attempt has a chance: at once if look finds the lock free,
// else when it is released or its term ends, or when it is time to poll.
func (s *server) waitForHint(ctx context.Context, want backend.Lease, look func() (reply, error)) (seen backend.Lease, err error) {
	subscriber, err := s.subscribers.of(want.Key)
	if err != nil {
		return seen, err
	}
	w, err := subscriber.Listen(ctx, "", wakeChannel(want.Key))
	if err != nil {
		return seen, err
	}
	defer w.Leave()
	r, err := s.owners.do(ctx, want, look)
	hint := backend.Lease{Ticket: want.Ticket}
	switch {
	case err != nil:
		return seen, err
	case r.outcome == succeeded:
		return hint, nil
	}
	if !w.Live() {
		r.position = -1 // without notifications, it polls often
	}
	if _, err := w.Wait(ctx, r.pollDelay()); err != nil {
		seen.Key = want.Key
		return seen, r.explainEndless(ctx, err)
	}
	return hint, nil
}

// explainEndless adds errNoExpiry to the error of a cancelled wait, if the key never expires.
func (r *reply) explainEndless(ctx context.Context, err error) error {
	if r.left >= 0 || ctx.Err() == nil {
		return err
	}
	return fmt.Errorf("%w: %w", err, errNoExpiry)
}

// The polls of a waiter get longer with its position, up to 1+maxSlowdown times as long from
// farPosition on.
const (
	farPosition = 32
	maxSlowdown = 4
)

// pollDelay is how long a waiter sleeps before it asks again: until the
// holder's term has ended, the first waiter first, or until it is time to poll.
func (r *reply) pollDelay() time.Duration {
	ahead := time.Duration(max(r.position, 0))
	d := jitter(pollInterval + pollInterval*maxSlowdown*min(ahead, farPosition)/farPosition)
	if r.position < 0 {
		d = jitter(fallbackPoll)
	}
	if r.left >= 0 {
		d = min(d, r.left+time.Millisecond+rand.N(expirySpread)+ahead*expirySpread)
	}
	return d
}
