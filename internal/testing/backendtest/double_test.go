package backendtest_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
)

var errLost = errors.New("lost")

func leaseFor(owner string) backend.Lease {
	return backend.Lease{Key: "k", Owner: owner, TTL: time.Second, Start: time.Now()}
}

func TestCallsArePassedOnAndLogged(t *testing.T) {
	d := backendtest.Waiting{Double: backendtest.New(memory.New(nil))}
	l, ctx := leaseFor("a"), t.Context()
	_, acquired := d.Acquire(ctx, l)
	_, waited := d.Wait(ctx, l)
	if err := errors.Join(acquired, waited, d.Renew(ctx, l), d.Release(ctx, l)); err != nil {
		t.Error(err)
	}
	if want := []string{"acquire", "wait", "renew", "release"}; !slices.Equal(d.Verbs(), want) {
		t.Errorf("the log has %v; want %v", d.Verbs(), want)
	}
	if got := d.Calls(backendtest.Renew); len(got) != 1 || got[0].Lease != l {
		t.Errorf("the renewals are %v; want one of %v", got, l)
	}
	if d.Forget(); len(d.Calls()) != 0 {
		t.Error("the log was not emptied")
	}
}

// A lost request has no effect, but a request whose reply is lost takes effect.
func TestRequestsAndRepliesGetLost(t *testing.T) {
	d := backendtest.New(memory.New(nil))
	lose := func(context.Context, backendtest.Call) error { return errLost }
	d.OnRequest(lose)
	if _, err := d.Acquire(t.Context(), leaseFor("a")); err != errLost {
		t.Errorf("a lost request: %v", err)
	}
	d.OnRequest(nil)
	d.OnReply(lose)
	if got, err := d.Acquire(t.Context(), leaseFor("b")); err != errLost || got != (backend.Lease{}) {
		t.Errorf("a lost reply: %v, %v", got, err)
	}
	d.OnReply(nil)
	if _, err := d.Acquire(t.Context(), leaseFor("c")); !errors.Is(err, backend.ErrHeld) {
		t.Errorf("%v; want the key held by the second", err)
	}
}

func TestHooksAnswerInPlaceOfTheInnerBackend(t *testing.T) {
	d := backendtest.Waiting{Double: backendtest.New(nil)}
	grant := func(context.Context, backend.Lease) (backend.Lease, error) { return backend.Lease{Token: 7}, nil }
	fail := func(context.Context, backend.Lease) error { return errLost }
	d.OnAcquire(grant)
	d.OnWait(grant)
	d.OnRenew(fail)
	d.OnRelease(fail)
	l, ctx := leaseFor("a"), t.Context()
	got, err := d.Acquire(ctx, l)
	hint, failed := d.Wait(ctx, l)
	if got.Token != 7 || hint.Token != 7 || err != nil || failed != nil {
		t.Errorf("Acquire %v, %v; Wait %v, %v", got, err, hint, failed)
	}
	if d.Renew(ctx, l) != errLost || d.Release(ctx, l) != errLost {
		t.Error("Renew or Release was not answered by its hook")
	}
}

// The log has the original call, and the inner backend gets the call as the interceptor changed it.
func TestInterceptorSeesAllVerbs(t *testing.T) {
	inner := backendtest.Waiting{Double: backendtest.New(memory.New(nil))}
	d := backendtest.Waiting{Double: backendtest.Through(inner, func(ctx context.Context, c backendtest.Call, next backendtest.Grant) (backend.Lease, error) {
		c.Lease.Key = c.Verb
		got, _ := next(ctx, c.Lease)
		return got, errLost
	})}
	l, ctx := leaseFor("a"), t.Context()
	_, acquired := d.Acquire(ctx, l)
	_, waited := d.Wait(ctx, l)
	for i, err := range []error{acquired, waited, d.Renew(ctx, l), d.Release(ctx, l)} {
		came, arrived := d.Calls()[i], inner.Calls()[i]
		if err != errLost || came.Lease != l || arrived.Verb != came.Verb || arrived.Lease.Key != came.Verb {
			t.Errorf("%v arrived as %v, and was answered with %v", came, arrived, err)
		}
	}
}

func TestTokenlessGrantsAndRefusesWithoutTokens(t *testing.T) {
	d := backendtest.Waiting{Double: backendtest.Tokenless(memory.New(nil))}
	for _, ask := range []backendtest.Grant{d.Acquire, d.Wait} {
		if got, err := ask(t.Context(), leaseFor("a")); err != nil || got.TTL == 0 || got.Token != 0 {
			t.Errorf("got %v, %v; want a grant without a token", got, err)
		}
	}
	if got, err := d.Acquire(t.Context(), leaseFor("b")); !errors.Is(err, backend.ErrHeld) || got.Token != 0 {
		t.Errorf("got %v, %v; want a refusal without a token", got, err)
	}
}

func TestOnlyLayerExposesInnerInterfaces(t *testing.T) {
	d := backendtest.New(memory.New(nil))
	for b, want := range map[backend.Backend]bool{d: false, backendtest.Layer{Double: d}: true} {
		if _, found := backend.As[backend.Waiter](b); found != want {
			t.Errorf("a Waiter is found below %T: %v; want %v", b, found, want)
		}
	}
}
