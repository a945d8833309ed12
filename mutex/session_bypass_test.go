package mutex_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/fencing"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
	"github.com/distmutex/distmutex/mutex"
	"github.com/distmutex/distmutex/retry"
)

// newKeyRenamer returns a wrapper that puts "acme/" before the keys of Acquire, Renew and Release.
// It has no optional method.
func newKeyRenamer(b backend.Backend) *backendtest.Double {
	return backendtest.Through(b, func(ctx context.Context, c backendtest.Call, next backendtest.Grant) (backend.Lease, error) {
		key := c.Lease.Key
		c.Lease.Key = "acme/" + key
		got, err := next(ctx, c.Lease)
		got.Key = key
		return got, err
	})
}

func newBypassableRenamer(b backend.Backend) backend.Backend {
	return backendtest.Layer{Double: newKeyRenamer(b)}
}

// inheritingRenamer embeds a backend, and overrides only Acquire, Renew and Release.
type inheritingRenamer struct {
	*backendtest.Double
	embeddedStore
}

type embeddedStore struct{ *memory.Backend }

// waitForwardingLayer is a layer that changes nothing. It finds the next Waiter with backend.As,
// like the layers of earlier versions of distmutex.
type waitForwardingLayer struct{ backendtest.Layer }

func (f waitForwardingLayer) Wait(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	w, _ := backend.As[backend.Waiter](f.Inner)
	return w.Wait(ctx, want)
}

func withWait(b backend.Backend) backend.Backend {
	return waitForwardingLayer{backendtest.Layer{Double: backendtest.New(b)}}
}

// newSessionWithReports returns a session, and a function that returns what it has reported.
func newSessionWithReports(t *testing.T, b backend.Backend, o mutex.Options) (*mutex.Session, func() []string) {
	var mu sync.Mutex
	var reports []string
	o.Report = func(_ string, err error) {
		mu.Lock()
		defer mu.Unlock()
		reports = append(reports, err.Error())
	}
	s, err := mutex.NewSession(b, &o)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close(context.Background()) })
	return s, func() []string {
		mu.Lock()
		defer mu.Unlock()
		return slices.Clone(reports)
	}
}

func storedKeys(m *memory.Backend) (keys []string) {
	all, _ := m.List(context.Background(), "")
	for _, l := range all {
		keys = append(keys, l.Key)
	}
	return keys
}

// waitBehind locks "k" in the first session, and starts a Lock in the second. While that Lock
// waits, it runs the callback. Then it unlocks, and expects the Lock to succeed.
func waitBehind(t *testing.T, first, second *mutex.Session, meanwhile func()) {
	t.Helper()
	h, err := first.Mutex("k").Hold(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan error, 1)
	go func() { done <- second.Mutex("k").Do(t.Context(), func(context.Context) error { return nil }) }()
	time.Sleep(500 * time.Millisecond)
	if len(done) > 0 {
		t.Fatalf("the second Lock returned while the key was held: %v", <-done)
	}
	meanwhile()
	if err := errors.Join(h.Unlock(t.Context()), <-done); err != nil {
		t.Fatal(err)
	}
}

func TestWaitThatBypassesARenamingLayerGrantsNothing(t *testing.T) {
	over := func(ms ...backend.Middleware) func(*memory.Backend) backend.Backend {
		return func(m *memory.Backend) backend.Backend { return backend.Wrap(m, ms...) }
	}
	for name, stack := range map[string]func(*memory.Backend) backend.Backend{
		"skipped":              over(newBypassableRenamer),
		"below Prefix":         over(backend.Prefix("p/"), newBypassableRenamer),
		"above Prefix":         over(newBypassableRenamer, backend.Prefix("p/")),
		"below retry":          over(retry.Middleware(retry.FullJitter(time.Millisecond, time.Second)), newBypassableRenamer),
		"below fencing":        over(fencing.Middleware(fencing.NewCounter(0)), newBypassableRenamer),
		"below a foreign Wait": over(withWait, newBypassableRenamer),
		"inherited":            func(m *memory.Backend) backend.Backend { return inheritingRenamer{newKeyRenamer(m), embeddedStore{m}} },
		"on a node": func(m *memory.Backend) backend.Backend {
			q, _ := quorum.New([]backend.Backend{newBypassableRenamer(m)}, nil)
			return q
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := memory.New(nil)
				first, _ := newSessionWithReports(t, stack(m), mutex.Options{})
				second, reports := newSessionWithReports(t, stack(m), mutex.Options{})
				for range 2 {
					waitBehind(t, first, second, func() {
						if keys := storedKeys(m); len(keys) != 1 {
							t.Errorf("the store has %q, want only the holder's key", keys)
						}
					})
				}
				if got := reports(); len(got) != 1 || !strings.Contains(got[0], "bypassed a layer") {
					t.Errorf("got the reports %q, want one of the bypass", got)
				}
			})
		})
	}
}

func TestGrantIsVerifiedByRenewOnlyIfItBypassedAThirdPartyLayer(t *testing.T) {
	skipped := func(b backend.Backend) backend.Backend { return backendtest.Layer{Double: backendtest.New(b)} }
	for name, c := range map[string]struct {
		layers []backend.Middleware
		renews int
	}{
		"none":                      {},
		"ours":                      {layers: []backend.Middleware{retry.Middleware(retry.FullJitter(time.Millisecond, time.Second)), backend.Prefix("p/"), fencing.Middleware(fencing.NewCounter(0))}},
		"foreign, with Wait":        {layers: []backend.Middleware{withWait}},
		"foreign, skipped":          {layers: []backend.Middleware{skipped}, renews: 1},
		"foreign, skipped, in ours": {layers: []backend.Middleware{backend.Prefix("p/"), skipped, backend.Prefix("q/")}, renews: 1},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := memory.New(nil)
				calls := backendtest.New(m)
				first, _ := newSessionWithReports(t, backend.Wrap(m, c.layers...), mutex.Options{})
				second, reports := newSessionWithReports(t, backend.Wrap(backendtest.WithAll(calls), c.layers...), mutex.Options{})
				waitBehind(t, first, second, func() {})
				if n := len(calls.Calls(backendtest.Renew)); n != c.renews || len(calls.Calls(backendtest.Acquire)) != 1 || len(reports()) > 0 {
					t.Errorf("got the calls %v and the reports %q, want one Acquire, %d Renews and no report", calls.Verbs(), reports(), c.renews)
				}
			})
		})
	}
}

func TestLockDoesNotUseAnUnverifiedLeaseFromWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := memory.New(nil)
		layer := newKeyRenamer(m)
		layer.OnRenew(func(context.Context, backend.Lease) error { return backend.ErrUnavailable })
		first, _ := newSessionWithReports(t, newKeyRenamer(m), mutex.Options{})
		second, reports := newSessionWithReports(t, backendtest.Layer{Double: layer}, mutex.Options{TTL: 100 * time.Millisecond})
		waitBehind(t, first, second, func() {})
		if got := reports(); len(got) > 0 {
			t.Errorf("got the reports %q, although no Renew has contradicted anything", got)
		}
	})
}

func TestParkThatBypassesARenamingLayerIsNoLoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := memory.New(nil)
		s, reports := newSessionWithReports(t, inheritingRenamer{newKeyRenamer(m), embeddedStore{m}}, mutex.Options{MinHold: time.Hour})
		for _, key := range []string{"a", "b"} {
			if err := s.Mutex(key).Do(t.Context(), func(context.Context) error { return nil }); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(59 * time.Minute)
		if keys, got := storedKeys(m), reports(); !slices.Equal(keys, []string{"acme/a", "acme/b"}) || len(got) != 1 {
			t.Errorf("got the locks %q and the reports %q, want both keys and one report", keys, got)
		}
	})
}

func TestLossAtParkIsReturnedIfARenewConfirmsIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := memory.New(nil)
		s, reports := newSessionWithReports(t, embeddedStore{m}, mutex.Options{MinHold: time.Hour})
		h, err := s.Mutex("k").Hold(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if _, err := m.Revoke(t.Context(), "k", h.Token()); err != nil {
			t.Fatal(err)
		}
		if err := h.Unlock(t.Context()); !errors.Is(err, mutex.ErrLost) || len(reports()) > 0 {
			t.Errorf("got %v and the reports %q, want ErrLost and none", err, reports())
		}
	})
}

func TestImportThatBypassesARenamingLayerIsRefused(t *testing.T) {
	for name, exporter := range map[string]backend.Middleware{"ErrLost": backend.Prefix("acme/"), "a grant": backend.Prefix("")} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := memory.New(nil)
				from, _ := newSessionWithReports(t, exporter(m), mutex.Options{})
				to, reports := newSessionWithReports(t, newBypassableRenamer(m), mutex.Options{})
				h, err := from.Mutex("k").Hold(t.Context())
				if err != nil {
					t.Fatal(err)
				}
				c, _, err := h.Export(t.Context(), time.Minute)
				if err != nil {
					t.Fatal(err)
				}
				if _, err := to.Import(t.Context(), c); !errors.Is(err, errors.ErrUnsupported) || len(reports()) != 1 {
					t.Errorf("got %v and the reports %q, want ErrUnsupported and one report", err, reports())
				}
				if keys := storedKeys(m); slices.Contains(keys, "k") {
					t.Errorf("the store has %q, want the stray grant released", keys)
				}
				if _, err := to.Inspect(t.Context(), "k"); !errors.Is(err, errors.ErrUnsupported) {
					t.Errorf("Inspect: got %v, want it to skip the layer no more", err)
				}
			})
		})
	}
}

type halfMinuteTTLLayer struct{ backendtest.Layer }

func (halfMinuteTTLLayer) MaxTTL() time.Duration { return 30 * time.Second }

func TestMinHoldThatNeedsARunningProcessIsReportedOnce(t *testing.T) {
	for name, c := range map[string]struct {
		layer   backend.Middleware
		minHold time.Duration
		byClose bool
		reports int
	}{
		"Park is hidden":       {layer: withWait, minHold: time.Hour, byClose: false, reports: 1},
		"Close ends the hold":  {layer: withWait, minHold: time.Hour, byClose: true, reports: 1},
		"one term is enough":   {layer: withWait, minHold: 30 * time.Second, byClose: false, reports: 0},
		"the layer has a Park": {layer: backend.Prefix("p/"), minHold: time.Hour, byClose: false, reports: 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				store := halfMinuteTTLLayer{backendtest.Layer{Double: backendtest.New(memory.New(nil))}}
				s, reports := newSessionWithReports(t, c.layer(store), mutex.Options{MinHold: c.minHold})
				for _, key := range []string{"a", "b"} {
					h, err := s.Mutex(key).Hold(t.Context())
					if err == nil && !c.byClose {
						err = h.Unlock(t.Context())
					}
					if err != nil {
						t.Fatal(err)
					}
				}
				if c.byClose {
					s.Close(t.Context())
				}
				if got := reports(); len(got) != c.reports {
					t.Errorf("got the reports %q, want %d", got, c.reports)
				}
			})
		})
	}
}
