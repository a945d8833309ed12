package backend_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
)

func TestWaitStaysSupportedIfAGrantExpiresBeforeItsCheck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		layer := backendtest.New(memory.New(nil))
		layer.OnRequest(func(context.Context, backendtest.Call) error { time.Sleep(time.Hour); return nil })
		w := backend.Resolve(backendtest.Layer{Double: layer}).Waiter()
		if got, err := w.Wait(t.Context(), leasesOf("first", "k")[0]); err == nil || got.TTL != 0 || backend.IsDefinite(err) {
			t.Errorf("got %+v, %v; want no grant, and an unknown outcome", got, err)
		}
		layer.OnRequest(nil)
		if got, err := w.Wait(t.Context(), leasesOf("second", "k")[0]); err != nil || got.TTL == 0 {
			t.Errorf("the next Wait: got %+v, %v; want a grant", got, err)
		}
	})
}

func TestVerifiedParkOfAnExpiredLeaseReturnsErrLost(t *testing.T) {
	s := backend.Resolve(backendtest.Layer{Double: backendtest.New(memory.New(nil))})
	ended := backend.Lease{Key: "k", Owner: "a", TTL: time.Second, Start: time.Now().Add(-time.Hour)}
	if err := s.Park(t.Context(), ended, time.Hour, backend.Holder{}); !errors.Is(err, backend.ErrLost) {
		t.Errorf("got %v, want ErrLost", err)
	}
}

type privateWaiter interface{ backend.Waiter }

func TestWaitInheritedFromAnUnexportedFieldIsVerified(t *testing.T) {
	m := memory.New(nil)
	b := struct {
		backend.Backend
		privateWaiter
	}{backend.Prefix("p/")(m), m}
	if got, err := backend.Resolve(b).Waiter().Wait(t.Context(), leasesOf("o", "k")[0]); !errors.Is(err, errors.ErrUnsupported) || got.TTL != 0 {
		t.Errorf("got %+v, %v; want no grant, and ErrUnsupported", got, err)
	}
}

// Base has a Wait method with a pointer receiver, and is embedded by value.
type Base struct{ backend.Backend }

func (b *Base) Wait(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	return b.Acquire(ctx, want)
}

type renewRefusingLayer struct{ Base }

func (*renewRefusingLayer) Renew(context.Context, backend.Lease) error { return backend.ErrLost }

func TestGrantFromAnEmbeddedStructIsReleasedIfVerificationFails(t *testing.T) {
	m := memory.New(nil)
	_, err := backend.Resolve(&renewRefusingLayer{Base{m}}).Waiter().Wait(t.Context(), leasesOf("o", "k")[0])
	if seen, _ := m.Inspect(t.Context(), "k"); !errors.Is(err, errors.ErrUnsupported) || seen.Held {
		t.Errorf("got %v and %+v, want ErrUnsupported and a free key", err, seen)
	}
}

// If the verifying Renew contradicts a grant, the Stack releases the grant. That Release must have
// no token, so that the store refuses this owner from then on. Otherwise the caller could fall back
// to Acquire while a duplicate of the Release is still in flight.
func TestGrantThatFailsVerificationIsReleasedWithoutAToken(t *testing.T) {
	m := memory.New(nil)
	want := backend.Lease{Key: "k", Owner: "o", TTL: time.Hour}
	var released backend.Lease
	store := backendtest.New(m)
	store.OnRequest(func(_ context.Context, c backendtest.Call) error {
		released = c.Lease // the Release is the last request
		return nil
	})
	_, err := backend.Resolve(&renewRefusingLayer{Base{store}}).Waiter().Wait(t.Context(), want)
	if seen, _ := m.Inspect(t.Context(), "k"); seen.Held || released.Token != 0 {
		t.Errorf("got %v, %+v and a Release with the token %d; want a free key, and no token", err, seen, released.Token)
	}
}

func TestNoCallSkipsAnInnerLayerAfterAFailedVerification(t *testing.T) {
	for name, layer := range builtInLayers(t) {
		foreign := backendtest.New(memory.New(nil))
		foreign.OnRenew(func(context.Context, backend.Lease) error { return backend.ErrLost })
		s := backend.Resolve(layer(backendtest.Layer{Double: foreign}))
		_, refuted := s.Waiter().Wait(t.Context(), leasesOf("o", "k")[0])
		_, inspected := s.Inspect(t.Context(), "k")
		_, revoked := s.Revoke(t.Context(), "k", 1)
		for _, err := range []error{refuted, inspected, revoked} {
			if !errors.Is(err, errors.ErrUnsupported) {
				t.Errorf("%s: got %v, want ErrUnsupported", name, err)
			}
		}
	}
}

func TestMayWaitFirstOnlyIfWaitPassesEveryLayer(t *testing.T) {
	m := memory.New(nil)
	for name, c := range map[string]struct {
		b    backend.Backend
		want bool
	}{
		"a backend":              {b: m, want: true},
		"a complete layer":       {b: backend.Prefix("p/")(m), want: true},
		"a Batcher without Wait": {b: newPrintingLayer(m), want: false},
		"a layer over that":      {b: backend.Prefix("p/")(newPrintingLayer(m)), want: false},
		"an embedded backend":    {b: struct{ *memory.Backend }{m}, want: false},
	} {
		if got := backend.Resolve(c.b).MayWaitFirst(); got != c.want {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}
