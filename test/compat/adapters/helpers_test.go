// Package adapters_test runs each adapter in its real framework.
package adapters_test

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/mutex"
)

func session(t testing.TB, b backend.Backend, o *mutex.Options) *mutex.Session {
	t.Helper()
	s, err := mutex.NewSession(b, o)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// flaky is a memory backend that is unavailable while down is set.
type flaky struct {
	*memory.Backend
	down atomic.Bool
}

func newFlaky(b *memory.Backend) *flaky { return &flaky{Backend: b} }

func (f *flaky) Acquire(ctx context.Context, l backend.Lease) (backend.Lease, error) {
	if f.down.Load() {
		return backend.Lease{}, backend.ErrUnavailable
	}
	return f.Backend.Acquire(ctx, l)
}

func (f *flaky) Wait(ctx context.Context, l backend.Lease) (backend.Lease, error) {
	if f.down.Load() {
		return backend.Lease{}, backend.ErrUnavailable
	}
	return f.Backend.Wait(ctx, l)
}

func (f *flaky) Renew(ctx context.Context, l backend.Lease) error {
	if f.down.Load() {
		return backend.ErrUnavailable
	}
	return f.Backend.Renew(ctx, l)
}

func (f *flaky) Release(ctx context.Context, l backend.Lease) error {
	if f.down.Load() {
		return backend.ErrUnavailable
	}
	return f.Backend.Release(ctx, l)
}

// reports collects what mutex.Options.Report or a cron.Logger gets.
type reports struct {
	mu   sync.Mutex
	errs []error
}

func (r *reports) options() *mutex.Options { return &mutex.Options{Report: r.add} }

func (r *reports) Error(err error, _ string, _ ...any) { r.add("", err) }

func (r *reports) add(_ string, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.errs = append(r.errs, err)
}

// want checks the reports since its last call.
func (r *reports) want(t *testing.T, when string, want ...error) {
	t.Helper()
	r.mu.Lock()
	defer r.mu.Unlock()
	if !slices.EqualFunc(r.errs, want, errors.Is) {
		t.Errorf("%s: got the reports %q, want %q", when, r.errs, want)
	}
	r.errs = nil
}
