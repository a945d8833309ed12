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

func newSession(t testing.TB, b backend.Backend, o *mutex.Options) *mutex.Session {
	t.Helper()
	s, err := mutex.NewSession(b, o)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// flakyBackend is a memory backend that is unavailable while down is set.
type flakyBackend struct {
	*memory.Backend
	down atomic.Bool
}

func newFlakyBackend(b *memory.Backend) *flakyBackend { return &flakyBackend{Backend: b} }

func (f *flakyBackend) Acquire(ctx context.Context, l backend.Lease) (backend.Lease, error) {
	if f.down.Load() {
		return backend.Lease{}, backend.ErrUnavailable
	}
	return f.Backend.Acquire(ctx, l)
}

func (f *flakyBackend) Wait(ctx context.Context, l backend.Lease) (backend.Lease, error) {
	if f.down.Load() {
		return backend.Lease{}, backend.ErrUnavailable
	}
	return f.Backend.Wait(ctx, l)
}

func (f *flakyBackend) Renew(ctx context.Context, l backend.Lease) error {
	if f.down.Load() {
		return backend.ErrUnavailable
	}
	return f.Backend.Renew(ctx, l)
}

func (f *flakyBackend) Release(ctx context.Context, l backend.Lease) error {
	if f.down.Load() {
		return backend.ErrUnavailable
	}
	return f.Backend.Release(ctx, l)
}

// reportLog collects the errors that are passed to mutex.Options.Report or to a cron.Logger.
type reportLog struct {
	mu   sync.Mutex
	errs []error
}

func (r *reportLog) options() *mutex.Options { return &mutex.Options{Report: r.add} }

func (r *reportLog) Error(err error, _ string, _ ...any) { r.add("", err) }

func (r *reportLog) add(_ string, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.errs = append(r.errs, err)
}

// want checks the reports since its last call.
func (r *reportLog) want(t *testing.T, when string, want ...error) {
	t.Helper()
	r.mu.Lock()
	defer r.mu.Unlock()
	if !slices.EqualFunc(r.errs, want, errors.Is) {
		t.Errorf("%s: got the reports %q, want %q", when, r.errs, want)
	}
	r.errs = nil
}
