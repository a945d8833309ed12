package selftest_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/conformance"
	"github.com/distmutex/distmutex/fencing"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
	"github.com/distmutex/distmutex/retry"
)

// tenantLayer is a handwritten layer that has only Acquire, Renew, Release and Unwrap.
type tenantLayer struct{ inner backend.Backend }

func (t tenantLayer) Unwrap() backend.Backend { return t.inner }

func (t tenantLayer) Acquire(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	got, err := t.inner.Acquire(ctx, inTenant(want))
	got.Key = want.Key
	return got, err
}

func (t tenantLayer) Renew(ctx context.Context, held backend.Lease) error {
	return t.inner.Renew(ctx, inTenant(held))
}

func (t tenantLayer) Release(ctx context.Context, held backend.Lease) error {
	return t.inner.Release(ctx, inTenant(held))
}

func inTenant(l backend.Lease) backend.Lease {
	l.Key = "acme/" + l.Key
	return l
}

// overridableLayer is a complete layer with replaceable methods. Batches skip the replacements.
type overridableLayer struct {
	*backend.Stack
	backend.Waiter
	intercept backendtest.Interceptor
}

func (l *overridableLayer) Batches(self backend.Backend) bool { return self == l }

func (l *overridableLayer) call(ctx context.Context, verb string, lease backend.Lease) (backend.Lease, error) {
	return l.intercept(ctx, backendtest.Call{Verb: verb, Lease: lease}, func(ctx context.Context, lease backend.Lease) (backend.Lease, error) {
		return backendtest.Call{Verb: verb, Lease: lease}.To(ctx, l.Unwrap())
	})
}

func (l *overridableLayer) Acquire(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	return l.call(ctx, backendtest.Acquire, want)
}

func (l *overridableLayer) Renew(ctx context.Context, held backend.Lease) error {
	_, err := l.call(ctx, backendtest.Renew, held)
	return err
}

func (l *overridableLayer) Release(ctx context.Context, held backend.Lease) error {
	_, err := l.call(ctx, backendtest.Release, held)
	return err
}

// faultyLayer returns a layer in which the given function intercepts the named methods.
func faultyLayer(way func(context.Context, backend.Lease, backendtest.Grant) (backend.Lease, error), verbs ...string) backend.Middleware {
	return func(b backend.Backend) backend.Backend {
		s := backend.Resolve(b)
		return &overridableLayer{s, s.Waiter(), func(ctx context.Context, c backendtest.Call, next backendtest.Grant) (backend.Lease, error) {
			if slices.Contains(verbs, c.Verb) {
				return way(ctx, c.Lease, next)
			}
			return next(ctx, c.Lease)
		}}
	}
}

type parkHalvingLayer struct{ *backend.Stack }

func (h parkHalvingLayer) Park(ctx context.Context, held backend.Lease, d time.Duration, by backend.Holder) error {
	return h.Stack.Park(ctx, held, d/2, by)
}

func TestCheckLayerNamesPlantedFaults(t *testing.T) {
	type (
		ctx   = context.Context
		lease = backend.Lease
		next  = backendtest.Grant
	)
	const acquire, renew, release = backendtest.Acquire, backendtest.Renew, backendtest.Release
	const optional = "-Probe -Park -Transfer -Inspect -Describe -Revoke -List"
	swallows := func(c ctx, l lease, n next) (lease, error) { _, _ = n(c, l); return l, nil }
	drops := func(_ ctx, l lease, _ next) (lease, error) { return l, nil }
	flattens := func(c ctx, l lease, n next) (lease, error) {
		got, err := n(c, l)
		if err != nil {
			err = errors.New(err.Error())
		}
		return got, err
	}
	shortens := func(c ctx, l lease, n next) (lease, error) {
		asked := l.TTL
		l.TTL /= 2
		got, err := n(c, l)
		got.TTL = asked
		return got, err
	}
	key := func(f func(string) string) backend.Middleware { return backend.NewLayer(backend.Hooks{Key: f}) }
	var instances int
	for name, c := range map[string]struct {
		layer   backend.Middleware
		want    string // the methods that must be reported; a leading dash means "as missing"
		refused []string
	}{
		"Prefix":  {layer: backend.Prefix("app/")},
		"retry":   {layer: retry.Middleware(retry.FullJitter(time.Millisecond, time.Second))},
		"fencing": {layer: fencing.Middleware(fencing.NewCounter(7)), want: "-Revoke"},

		"only the three verbs": {layer: func(b backend.Backend) backend.Backend { return backendtest.New(b) }, want: "-Unwrap -Wait " + optional},
		"no Wait": {
			layer: func(b backend.Backend) backend.Backend { return backendtest.Layer{Double: backendtest.New(b)} },
			want:  "-Wait -Probe",
		},
		"renames keys without Wait": {
			layer: func(b backend.Backend) backend.Backend { return tenantLayer{b} },
			want:  "Wait -Probe Park Transfer Inspect Describe Revoke List",
		},
		"renames keys and inherits the rest": {
			layer: faultyLayer(func(c ctx, l lease, n next) (lease, error) {
				got, err := n(c, inTenant(l))
				got.Key = l.Key
				return got, err
			}, acquire, renew, release),
			want: "Wait Probe Park Transfer Inspect Describe Revoke List",
		},
		"refuses only in Acquire": {
			layer: faultyLayer(func(c ctx, l lease, n next) (lease, error) {
				if l.Key == "system" {
					return lease{}, errors.New("reserved")
				}
				return n(c, l)
			}, acquire),
			refused: []string{"system"}, want: "Wait",
		},
		"refuses nothing":     {layer: backend.Prefix("app/"), refused: []string{"system"}, want: "Acquire"},
		"one key for all":     {layer: key(func(string) string { return "k" }), want: "Acquire"},
		"no Unkey":            {layer: key(func(k string) string { return k + "~" }), want: "-List"},
		"ignores case":        {layer: key(strings.ToUpper), want: "Acquire"},
		"cuts keys":           {layer: key(func(k string) string { return k[:min(len(k), 255)] }), want: "Acquire"},
		"panics":              {layer: key(func(string) string { panic("oops") }), want: "Acquire"},
		"a prefix of its own": {layer: func(b backend.Backend) backend.Backend { instances++; return backend.Prefix(fmt.Sprint(instances))(b) }, want: "Acquire"},
		"shows the stored key": {
			layer: faultyLayer(func(c ctx, l lease, n next) (lease, error) { return n(c, inTenant(l)) }, acquire, renew, release), want: "Acquire",
		},
		"drops the context": {
			layer: faultyLayer(func(c ctx, l lease, n next) (lease, error) { return n(context.WithoutCancel(c), l) }, acquire), want: "Acquire",
		},
		"one token for all": {
			layer: faultyLayer(func(c ctx, l lease, n next) (lease, error) { got, err := n(c, l); got.Token = 1; return got, err }, acquire), want: "Acquire",
		},
		"shortens a park": {
			layer: func(b backend.Backend) backend.Backend { return parkHalvingLayer{backend.Resolve(b)} }, want: "-Wait -Probe Park",
		},
		"shortens a grant":          {layer: faultyLayer(shortens, acquire), want: "Acquire"},
		"shortens a renewal":        {layer: faultyLayer(shortens, renew), want: "Renew"},
		"hides ErrHeld":             {layer: faultyLayer(flattens, acquire), want: "Acquire"},
		"hides Renew's errors":      {layer: faultyLayer(flattens, renew), want: "Renew"},
		"swallows Renew's errors":   {layer: faultyLayer(swallows, renew), want: "Renew"},
		"swallows Release's errors": {layer: faultyLayer(swallows, release), want: "Release"},
		"drops Renew":               {layer: faultyLayer(drops, renew), want: "Renew"},
		"drops Release":             {layer: faultyLayer(drops, release), want: "Release Transfer"},
	} {
		var faults []conformance.LayerFault
		synctest.Test(t, func(*testing.T) { faults = conformance.CheckLayer(c.layer, c.refused...) })
		var got []string
		for _, f := range faults {
			got = append(got, map[bool]string{true: "-"}[f.Missing]+f.Method)
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s: got %q, want %q", name, faults, c.want)
		}
	}
}
