package telemetry_test

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
)

func TestSpansEndThoughTheBackendPanics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil)
		r.server.OnRequest(func(_ context.Context, c backendtest.Call) error { panic(c.Verb) })
		b := r.tel.Middleware(r.server.Waiting).(interface {
			backend.Backend
			backend.Waiter
		})
		ctx, l := t.Context(), backend.Lease{Key: "k"}
		for _, call := range []func(){
			func() { b.Acquire(ctx, l) }, func() { b.Wait(ctx, l) }, func() { b.Renew(ctx, l) }, func() { b.Release(ctx, l) },
		} {
			func() {
				defer func() { _ = recover() }()
				call()
			}()
		}
		r.wantSpans("acquire attempt: 0s, !unknown", "wait: 0s, !unknown", "renew attempt: 0s, !unknown", "release attempt: 0s, !unknown")
	})
}
