package cas

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/distmutex/distmutex/backend"
)

// controlKey has the record on which clients probe the store and take turns at sweeping. It is an
// ordinary record, so a program that happens to lock this key works too.
const controlKey = "distmutex-control"

// prober is the state of a Backend's probe.
type prober struct {
	trusted atomic.Bool   // the store has passed the probe
	probing chan struct{} // a semaphore: one probe at a time
}

func newProber() prober { return prober{probing: make(chan struct{}, 1)} }

// Check finds a wrong address or missing rights when a program starts. It runs the self-test, which
// reads and writes one record, and checks that writes with a wrong version are refused. If they are
// not, the error is [ErrUnsafe]. The backend does the same before its first write. The self-test
// can't prove that a store is atomic under load; package conformance tests that.
//
// If [Options].Check is set, Check calls that instead.
func (b *Backend) Check(ctx context.Context) error {
	if b.opts.Check != nil {
		return backend.WrapError(ctx, "check", "", b.opts.Name, b.opts.Check(ctx))
	}
	return b.call("check", controlKey).fail(ctx, b.probe(ctx))
}

// ensureTrusted probes the store unless it has passed.
func (b *Backend) ensureTrusted(ctx context.Context) error {
	if b.opts.Check != nil || b.trusted.Load() {
		return nil
	}
	select {
	case b.probing <- struct{}{}:
		defer func() { <-b.probing }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if b.trusted.Load() {
		return nil
	}
	err := b.probe(ctx)
	if errors.Is(err, ErrBadRecord) { // the caller's error names its own key, which is healthy
		return inRecord(controlKey, err)
	}
	return err
}

func (b *Backend) probe(ctx context.Context) error {
	err := b.probeOnce(ctx)
	if errors.Is(err, ErrUnsafe) { // somebody may have deleted the record meanwhile
		err = b.probeOnce(ctx)
	}
	if err == nil || errors.Is(err, ErrUnsafe) {
		b.trusted.Store(err == nil)
	}
	return err
}

func (b *Backend) probeOnce(ctx context.Context) error {
	c := b.call("check", controlKey)
	s, err := c.read(ctx)
	if err != nil {
		return err
	}
	if s.version == "" {
		if b.opts.Retain > 0 {
			s.skipPass(b.opts.Retain)
		}
		if err = c.write(ctx, s); errors.Is(err, ErrConflict) {
			s, err = c.read(ctx)
		}
		if err != nil {
			return err
		}
		if s.version == "" {
			return fmt.Errorf("%w: it created no record, or returned no version for it", ErrUnsafe)
		}
	}
	b.delaySweep(s.untilShift())

	// Whether this write succeeds or loses against another client's, old is out of date after it.
	old := *s
	if err = c.write(ctx, s); errors.Is(err, ErrConflict) {
		if s, err = c.read(ctx); err == nil && s.version == old.version {
			return fmt.Errorf("%w: it refused the version that it returns, so Get may be stale", ErrUnsafe)
		}
	}
	if err != nil {
		return err
	}
	for _, wrong := range []struct{ version, what string }{
		{old.version, "it accepted a version that was out of date"},
		{"", "it created a record that existed already"},
	} {
		s.version = wrong.version
		switch err := c.write(ctx, s); {
		case err == nil:
			return fmt.Errorf("%w: %s", ErrUnsafe, wrong.what)
		case errors.Is(err, ErrConflict):
		case ctx.Err() != nil, isUnavailable(ctx, err), errors.Is(err, backend.ErrFull):
			return err
		default:
			return fmt.Errorf("a Swap with a wrong version must return cas.ErrConflict, but the store returned: %w", err)
		}
	}
	return nil
}

// Store returns the store that was passed to New. Package conformance finds it by this method.
func (b *Backend) Store() Store { return b.store }
