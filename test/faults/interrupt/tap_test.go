package interrupt

import (
	"context"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// tap wraps the backend of the session under test, and turns each call into a step at which a fault
// can be injected. It has no Unwrap method, so that no call can bypass it. As a result, the session
// can't use Park.
type tap struct {
	r *run
	b backend.Backend
}

// parkingTap is a tap that also supports Park. It inherits Wait by embedding, and does not declare
// it. backend.Resolve therefore verifies each grant from Wait with a Renew, into which faults are
// injected too.
type parkingTap struct{ tap }

// intercept runs call as a step of the run.
func intercept[T any](ctx context.Context, t tap, verb string, l backend.Lease, call func() (T, error)) (reply T, err error) {
	if l.Owner != "" && verb != "describe" { // Describe may overlap other calls
		defer t.r.beginOwnerCall(verb, l)()
	}
	if asks := verb == "acquire" || verb == "wait"; asks && ctx.Value(contenderKey{}) != nil {
		return call() // inject no faults into the contender's polling
	}
	drop := t.r.step(verb, l, func() error {
		reply, err = call()
		if got, ok := any(reply).(backend.Lease); ok && err == nil && got.TTL > 0 {
			t.r.noteGrant()
		}
		return err
	})
	if drop && ctx.Err() != nil {
		var none T
		return none, &backend.Error{Op: verb, Key: l.Key, Err: ctx.Err()}
	}
	return reply, err
}

// interceptVoid is intercept for a call that returns only an error.
func interceptVoid(ctx context.Context, t tap, verb string, l backend.Lease, call func() error) error {
	_, err := intercept(ctx, t, verb, l, func() (struct{}, error) { return struct{}{}, call() })
	return err
}

func (t tap) MaxTTL() time.Duration { return backend.MaxTTLOf(t.b) }

func (t tap) Acquire(ctx context.Context, l backend.Lease) (backend.Lease, error) {
	return intercept(ctx, t, "acquire", l, func() (backend.Lease, error) { return t.b.Acquire(ctx, l) })
}

func (t tap) Wait(ctx context.Context, l backend.Lease) (backend.Lease, error) {
	return intercept(ctx, t, "wait", l, func() (backend.Lease, error) { return t.b.(backend.Waiter).Wait(ctx, l) })
}

func (t tap) Renew(ctx context.Context, l backend.Lease) error {
	select {
	case t.r.renewing <- struct{}{}:
	default:
	}
	return interceptVoid(ctx, t, "renew", l, func() error { return t.b.Renew(ctx, l) })
}

func (t tap) Release(ctx context.Context, l backend.Lease) error {
	return interceptVoid(ctx, t, "release", l, func() error { return t.b.Release(ctx, l) })
}

func (t tap) Describe(ctx context.Context, l backend.Lease, by backend.Holder) error {
	return interceptVoid(ctx, t, "describe", l, func() error { return backend.Resolve(t.b).Describe(ctx, l, by) })
}

func (t parkingTap) Park(ctx context.Context, l backend.Lease, d time.Duration, by backend.Holder) error {
	return interceptVoid(ctx, t.tap, "park", l, func() error { return backend.Resolve(t.b).Park(ctx, l, d, by) })
}

func (t tap) Transfer(ctx context.Context, from, to backend.Lease) (backend.Lease, error) {
	if err := backend.ValidateTransfer(from, to); err != nil {
		// CanTransfer passes empty leases. Return here, so that its call does not count as a step.
		return backend.Lease{}, err
	}
	return intercept(ctx, t, "transfer", to, func() (backend.Lease, error) { return backend.Resolve(t.b).Transfer(ctx, from, to) })
}

func (t tap) Revoke(ctx context.Context, key string, token backend.Token) (time.Duration, error) {
	return intercept(ctx, t, "revoke", backend.Lease{Key: key}, func() (time.Duration, error) { return backend.Resolve(t.b).Revoke(ctx, key, token) })
}

func (t tap) Inspect(ctx context.Context, key string) (backend.Inspection, error) {
	return intercept(ctx, t, "inspect", backend.Lease{Key: key}, func() (backend.Inspection, error) { return backend.Resolve(t.b).Inspect(ctx, key) })
}

func (t tap) List(ctx context.Context, prefix string) ([]backend.Listing, error) {
	return intercept(ctx, t, "list", backend.Lease{Key: prefix}, func() ([]backend.Listing, error) { return backend.Resolve(t.b).List(ctx, prefix) })
}
