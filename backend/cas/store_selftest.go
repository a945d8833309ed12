package cas

import (
	"context"
	"errors"
	"fmt"

	"github.com/distmutex/distmutex/backend"
)

// controlKey is the key of the record on which clients test the store and take turns at sweeping,
// so all clients must agree on it. The record is an ordinary one, so a program that happens to lock
// this key works too.
const controlKey = "distmutex-control"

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
	return b.newCall("check", controlKey).wrapError(ctx, b.selfTest(ctx))
}

func (b *Backend) isTrusted() bool { return b.opts.Check != nil || b.selfTestPassed.Load() }

// ensureTrusted runs the self-test unless the store has passed it.
func (b *Backend) ensureTrusted(ctx context.Context) error {
	if b.isTrusted() {
		return nil
	}
	if err := b.selfTestTurn.Acquire(ctx, 1); err != nil {
		return err
	}
	defer b.selfTestTurn.Release(1)
	if b.isTrusted() { // another call has passed the self-test while this one waited
		return nil
	}
	err := b.selfTest(ctx)
	// Add the control record's key to the error. Otherwise the error would name only the caller's
	// key, whose record is healthy.
	if errors.Is(err, ErrBadRecord) {
		return wrapWithKey(controlKey, err)
	}
	return err
}

func (b *Backend) selfTest(ctx context.Context) error {
	err := b.selfTestOnce(ctx)
	// Repeat the test once before accepting ErrUnsafe, since the test also fails if somebody
	// deletes its record meanwhile.
	if errors.Is(err, ErrUnsafe) {
		err = b.selfTestOnce(ctx)
	}
	if err == nil || errors.Is(err, ErrUnsafe) {
		b.selfTestPassed.Store(err == nil)
	}
	return err
}

func (b *Backend) selfTestOnce(ctx context.Context) error {
	c := b.newCall("check", controlKey)
	s, err := c.readOrCreate(ctx)
	if err != nil {
		return err
	}
	// Schedule the next sweep now, while the control record is at hand. Otherwise the backend's
	// first write would make it read that record again, to see whether a sweep is due.
	b.sweeps.delay(controlRecord{&s.draft}.timeUntilNextShift())

	// Write the record to make its present version stale. If the write conflicts, another client
	// has changed the version, which serves the same purpose.
	stale := s.version
	err = c.write(ctx, s)
	if errors.Is(err, ErrConflict) {
		s, err = c.read(ctx)
		if err == nil && s.version == stale {
			return fmt.Errorf("%w: it refused the version that it returns, so Get may be stale", ErrUnsafe)
		}
	}
	if err != nil {
		return err
	}
	return c.tryWrongVersions(ctx, s, stale)
}

// readOrCreate returns the control record, which exists afterwards.
func (c *call) readOrCreate(ctx context.Context) (*state, error) {
	s, err := c.read(ctx)
	if err != nil || s.exists() {
		return s, err
	}
	if c.opts.Retain > 0 {
		controlRecord{&s.draft}.skipPass(c.opts.Retain)
	}
	err = c.write(ctx, s)
	if errors.Is(err, ErrConflict) {
		s, err = c.read(ctx)
	}
	if err != nil {
		return nil, err
	}
	if !s.exists() {
		return nil, fmt.Errorf("%w: it created no record, or returned no version for it", ErrUnsafe)
	}
	return s, nil
}

// tryWrongVersions tries to write s twice: with a stale version, and with an empty version. It
// returns nil if the store refuses both writes.
func (c *call) tryWrongVersions(ctx context.Context, s *state, stale string) error {
	for _, wrong := range []struct{ version, what string }{
		{stale, "it accepted a version that was out of date"},
		{"", "it created a record that existed already"},
	} {
		s.version = wrong.version
		switch err := c.write(ctx, s); {
		case err == nil:
			return fmt.Errorf("%w: %s", ErrUnsafe, wrong.what)
		case errors.Is(err, ErrConflict): // the store refused, as it should
		case ctx.Err() != nil, isUnavailable(ctx, err), errors.Is(err, backend.ErrFull):
			return err
		default:
			return fmt.Errorf("a Swap with a wrong version must return cas.ErrConflict, but the store returned: %w", err)
		}
	}
	return nil
}
