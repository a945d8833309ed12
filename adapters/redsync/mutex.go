package redsync

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/distmutex/distmutex/adapters/internal/expiring"
	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/mutex"
)

// Mutex is a lock and its latest hold. Unlock and Extend act only on that hold, so they are
// harmless on a Mutex that never got the lock. Its methods may be called concurrently.
//
// A mock may return the zero value. As with the original, its Unlock and Valid report true.
type Mutex struct {
	store    store // nil in the zero value
	settings settings

	mu    sync.Mutex
	value string
	hold  hold // nil until it is needed
}

// Name returns the key.
func (m *Mutex) Name() string { return m.settings.key }

// Value returns the value of the latest hold, or else the value given to WithValue. With [New] the
// servers store this value, and anybody who knows it can unlock.
func (m *Mutex) Value() string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.value
}

// Until returns the time before which the holder may rely on the lock, or zero before the first
// Lock or Extend. If the Mutex runs on a session, that time is at most one lease term from now, and
// each renewal moves it forward.
func (m *Mutex) Until() time.Time { return m.latestHold().until() }

// FencingToken returns the token of the latest hold, as mutex.Hold.Token does. With [New] it is
// zero.
func (m *Mutex) FencingToken() backend.Token {
	if h, ok := m.latestHold().(*sessionHold); ok {
		return h.lock.Load().Token(m.Name())
	}
	return 0
}

// Context returns a copy of ctx that ends when the latest hold ends, and carries the hold's token
// for fencing.FromContext. The context's cause is a *mutex.LostError if the lock was lost or has
// expired, and context.Canceled after Unlock. Call cancel when you no longer need the context; that
// does not release the lock.
//
// Context needs a Redsync from [On] or [Renewing]. With [New], it returns a context that has
// already ended with the cause errors.ErrUnsupported. For a mutex that never got its lock, the
// context has already ended with the cause mutex.ErrNotLocked.
func (m *Mutex) Context(ctx context.Context) (held context.Context, cancel context.CancelFunc) {
	ctx = orBackground(ctx)
	switch h := m.latestHold().(type) {
	case *sessionHold:
		return h.lock.Load().Context(ctx)
	case *claim:
		return expiring.Ended(ctx, fmt.Errorf("redsync: Context for %q without a session: %w: use redsync.On", m.Name(), errors.ErrUnsupported))
	}
	return expiring.Ended(ctx, fmt.Errorf("redsync: Context for %q: %w", m.Name(), mutex.ErrNotLocked))
}

// Lock is LockContext without a deadline.
func (m *Mutex) Lock() error { return m.LockContext(context.Background()) }

// LockContext tries to take the lock, up to the number of times set by [WithTries]. If all tries
// fail, it returns the error of the last try, which is an *ErrTaken if someone else holds the lock.
// If ctx ends before the last try, it returns ErrFailed.
func (m *Mutex) LockContext(ctx context.Context) error { return m.lock(ctx, m.settings.tries) }

// TryLock is TryLockContext without a deadline.
func (m *Mutex) TryLock() error { return m.TryLockContext(context.Background()) }

// TryLockContext is LockContext with one try.
func (m *Mutex) TryLockContext(ctx context.Context) error { return m.lock(ctx, 1) }

// Unlock is UnlockContext without a deadline.
func (m *Mutex) Unlock() (bool, error) { return m.UnlockContext(context.Background()) }

// UnlockContext releases the latest hold, and reports whether it did. The error is
// ErrLockAlreadyExpired if the key was free, and an *ErrTaken if another holds it. The release gets
// at least a second, even if ctx has ended.
func (m *Mutex) UnlockContext(ctx context.Context) (bool, error) {
	return m.latestHold().unlock(orBackground(ctx), &m.settings)
}

// Extend is ExtendContext without a deadline.
func (m *Mutex) Extend() (bool, error) { return m.ExtendContext(context.Background()) }

// ExtendContext restarts the expiry, and reports whether it did. The error is an *ErrTaken if the
// hold has ended, whether or not someone else holds the key.
func (m *Mutex) ExtendContext(ctx context.Context) (bool, error) {
	return m.latestHold().extend(orBackground(ctx), &m.settings)
}

// Valid is ValidContext without a deadline.
func (m *Mutex) Valid() (bool, error) { return m.ValidContext(context.Background()) }

// ValidContext reports whether the latest hold was valid during the call. If it returns both true
// and an error, the error concerns a minority of the servers. The hold may have ended since, so
// prefer Until.
func (m *Mutex) ValidContext(ctx context.Context) (bool, error) {
	return m.latestHold().valid(orBackground(ctx), &m.settings)
}

func (m *Mutex) lock(ctx context.Context, tries int) error {
	value, err := m.settings.newValue()
	if err != nil {
		return err
	}
	if tries < 1 {
		return ErrFailed
	}
	if m.store == nil {
		return &ErrTaken{}
	}
	h, value, err := m.store.lock(orBackground(ctx), &m.settings, value, tries)
	if err != nil {
		return err
	}
	m.setLatest(value, h)
	return nil
}

func (m *Mutex) setLatest(value string, h hold) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.value = value
	m.hold = h
}

func (m *Mutex) latestHold() hold {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.store == nil {
		return zeroHold{}
	}
	if m.hold == nil {
		m.hold = m.store.adopt(m.value)
	}
	return m.hold
}

// zeroHold is the hold of a zero Mutex, and answers as the original library does. A zero Mutex has
// no servers, so the original concludes both that a majority has agreed and that a majority has
// refused. That is why valid returns true together with an *ErrTaken.
type zeroHold struct{ noHold }

func (zeroHold) unlock(context.Context, *settings) (bool, error) { return true, nil }
func (zeroHold) extend(context.Context, *settings) (bool, error) { return false, ErrExtendFailed }
func (zeroHold) valid(context.Context, *settings) (bool, error)  { return true, &ErrTaken{} }

// orBackground returns ctx, or context.Background if ctx is nil. The original library accepts a nil
// context.
func orBackground(ctx context.Context) context.Context { return cmp.Or(ctx, context.Background()) }
