package expiring

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/distmutex/distmutex/adapters/internal/watch"
	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/sleep"
	"github.com/distmutex/distmutex/mutex"
)

// Lock is a hold with an expiry. The session renews it in the store's own terms, and a timer unlocks
// it, so every store takes every expiry. Its methods may be called concurrently.
type Lock struct {
	holds *mutex.Holds

	mu       sync.Mutex
	timer    *time.Timer // nil if the lock has no expiry
	end      time.Time   // of the expiry
	answered bool        // an Unlock has had a definite answer
}

func newLock(s *mutex.Session, holds *mutex.Holds) *Lock {
	l := &Lock{holds: holds}

	// The originals have no signal of a loss, so it goes to Report. A session also expects an Unlock
	// of a lost hold, and the originals don't.
	lasting, cancel := holds.Context(context.Background())
	context.AfterFunc(lasting, func() {
		cancel()
		if lost, ok := errors.AsType[*mutex.LostError](holds.Err()); ok {
			watch.Failure(s.Mutex(lost.Key).Reporter(), lost)
			l.abandon()
		}
	})
	return l
}

// abandon unlocks for a program that does not. If that fails, the lease ends with its term.
func (l *Lock) abandon() { _ = l.holds.Unlock(context.Background()) }

func (l *Lock) expireAfter(expiry time.Duration) {
	l.end = time.Now().Add(expiry)
	l.timer = time.AfterFunc(sleep.Later(expiry), l.abandon)
}

// Token returns the fencing token of one key.
func (l *Lock) Token(key string) backend.Token { return l.holds.Token(key) }

// Until returns the time before which the holder may rely on the lock.
func (l *Lock) Until() time.Time {
	valid := l.holds.Until()
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.timer != nil && l.end.Before(valid) {
		return l.end
	}
	return valid
}

// Confirm asks the store whether the lock still lasts, and returns mutex.ErrLost if not.
func (l *Lock) Confirm(ctx context.Context) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	err := l.holds.Renew(ctx)
	if !time.Now().Before(l.Until()) {
		return mutex.ErrLost
	}
	return err
}

// Extend is Confirm, and starts the expiry anew.
func (l *Lock) Extend(ctx context.Context, expiry time.Duration) error {
	if err := l.Confirm(ctx); err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case l.timer == nil:
		return nil
	case l.expired() || !l.timer.Stop():
		return mutex.ErrLost
	}
	l.expireAfter(expiry)
	return nil
}

// Unlock returns mutex.ErrLost if the lock has expired, was lost, or was unlocked before. After any
// other error it can be called again.
func (l *Lock) Unlock(ctx context.Context) error {
	l.mu.Lock()
	expired := l.expired()
	if l.timer != nil {
		l.timer.Stop()
	}
	l.mu.Unlock()

	err := l.holds.Unlock(ctx)

	l.mu.Lock()
	defer l.mu.Unlock()
	if expired || l.answered {
		return mutex.ErrLost
	}
	l.answered = err == nil || errors.Is(err, mutex.ErrLost)
	return err
}

func (l *Lock) expired() bool { return l.timer != nil && !time.Now().Before(l.end) }
