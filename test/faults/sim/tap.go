package sim

import (
	"context"
	"errors"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/mutex"
)

// tap is the backend layer directly below package mutex. It records each call and its result in the
// run's history, and lets a fault pause the client before and after the call. It also implements
// mutex.Observer.
type tap struct {
	c     *client
	inner backend.Backend
	wait  backend.Waiter
}

func newTap(c *client, inner backend.Backend) *tap {
	t := &tap{c: c, inner: inner}
	t.wait, _ = backend.As[backend.Waiter](inner)
	return t
}

func (t *tap) Unwrap() backend.Backend { return t.inner }

// begin records the start of a call, and lets a fault pause the client there. It returns the call's
// owner, and how many such calls that owner has made.
func (t *tap) begin(op op, l backend.Lease) (owner, int) {
	o := t.c.owner(l)
	nth := t.c.w.log.countCall(op, o)
	t.c.schedulePoint(int(op), o.client, o.key, o.n, nth)
	t.c.w.log.recordCall(t.c.id, op, o)
	return o, nth
}

// end records the result of a call, and lets a fault pause the client there.
func (t *tap) end(op op, o owner, nth int, err error) {
	t.c.w.log.recordReturn(t.c.id, op, o, err)
	t.c.schedulePoint(int(op), o.client, o.key, o.n, nth, 1)
}

func (t *tap) Acquire(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	o, nth := t.begin(opAcquire, want)
	t.c.w.log.recordAcquireStart(o)
	got, err := t.inner.Acquire(ctx, want)
	t.recordAcquireResult(o, want, got, err)
	t.end(opAcquire, o, nth, err)
	return got, err
}

// recordAcquireResult records a grant or a refusal, and checks it against the nodes.
func (t *tap) recordAcquireResult(o owner, want, got backend.Lease, err error) {
	switch log := t.c.w.log; {
	case err == nil:
		log.recordGrant(o, want, got)
	case errors.Is(err, backend.ErrHeld):
		log.checkRefusal(o, errors.Is(err, backend.ErrSplit))
	}
}

func (t *tap) Renew(ctx context.Context, held backend.Lease) error {
	o, nth := t.begin(opRenew, held)
	err := t.inner.Renew(ctx, held)
	switch {
	case err == nil:
		t.c.w.log.recordRenewal(o, held)
	case errors.Is(err, backend.ErrLost):
		t.c.w.log.checkLoss(o)
	}
	t.end(opRenew, o, nth, err)
	return err
}

func (t *tap) Release(ctx context.Context, held backend.Lease) error {
	o, nth := t.begin(opRelease, held)
	err := t.inner.Release(ctx, held)
	if err == nil {
		t.c.w.log.checkRelease(o)
	}
	t.end(opRelease, o, nth, err)
	return err
}

func (t *tap) Wait(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	o, nth := t.begin(opWait, want)
	got, err := t.wait.Wait(ctx, want)
	t.end(opWait, o, nth, err)
	return got, err
}

// Observe adds a schedulePoint wherever package mutex calls its observer, so that a client can be
// stopped there.
func (t *tap) Observe(ctx context.Context, e mutex.Event) (context.Context, func(error)) {
	// The length of the operation's name serves as its number, which is distinct enough here.
	key, op := keyOf(e.Key), len(e.Op)
	if e.Op == mutex.OpEnded && (isMultiKeyPart(key) || e.Reader) {
		// Don't pause here. The scheduler chooses which goroutine reports this event, so a pause
		// would make the run nondeterministic.
		return ctx, func(error) {}
	}
	t.c.schedulePoint(9, key, op)
	return ctx, func(error) { t.c.schedulePoint(9, key, op, 1) }
}
