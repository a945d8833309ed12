package mutex

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/sleep"
	"github.com/distmutex/distmutex/mutex/internal/acquire"
	"github.com/distmutex/distmutex/mutex/internal/fail"
	"github.com/distmutex/distmutex/retry"
)

// TryLocker is a sync.Locker that also has TryLock.
type TryLocker interface {
	sync.Locker
	TryLock() bool
}

// Locker adapts m to sync.Locker, for code that was written for sync.Mutex. All calls use ctx.
//
// A Locker can't return an error. Misuse panics, as with sync.Mutex: an Unlock without a Lock, a
// bad key, or a closed session. Lock also panics when ctx ends.
//
// A program may close its session and exit while other goroutines still lock. So a Lock or TryLock
// that finds the session closed blocks until Session.Close has returned, and for five seconds more,
// before it panics, even if ctx ends meanwhile. If m is not a mutex of this package, the five
// seconds begin at once. Close does not wait for such a call.
//
// The code under a Locker can't be told to stop, so Session.Close gives the holders of all Lockers
// up to one second to unlock before it takes their locks. They can take no new lock in that second.
// A Locker that is never unlocked delays Close by the whole second. If m is not a mutex of this
// package, its holder gets no such time.
//
// A fault of the network or of a server causes no panic, and nor does a closed backend. Lock keeps
// trying until ctx ends, TryLock returns false, and Unlock returns even if the lock was lost or its
// release is not confirmed. Lock and Unlock report such a fault once in each call: to
// Options.Report if m is a *Leased, and otherwise to slog. A *Leased repeats an unconfirmed release
// in the background.
//
// A *Leased reports a loss at the moment it happens, such as the end of Options.MaxHold, and not
// again at Unlock. The code under the lock goes on regardless. Use Do for code that has to stop.
//
// A sync.Cond that uses the Locker wakes only goroutines of this process.
func Locker(ctx context.Context, m Mutex) TryLocker {
	if rw, ok := m.(*RWMutex); ok {
		m = rw.Leased // unwrap it, since locker can do more for a *Leased
	}
	return &locker{ctx, m}
}

// locker is the result of Locker. It works with any Mutex, and can do more for a *Leased.
type locker struct {
	ctx context.Context
	m   Mutex
}

// lockerBackOff sets the pauses with which a Locker's Lock retries after an error, since it can't
// return the error.
var lockerBackOff = retry.FullJitter(20*time.Millisecond, time.Second)

func (l *locker) Lock() {
	pace := lockerBackOff()
	told := false
	tellOnce := func(err error) {
		if err != nil && !told && !errors.Is(err, ErrHeld) {
			told = true
			l.report(&waitingError{server: l.server(), cause: err})
		}
	}
	for {
		err := l.lock(acquire.ForHolder, tellOnce)
		if err == nil {
			return
		}
		if isMisuse(err) || !sleep.For(l.ctx, pace.NextBackOff()) {
			l.awaitExitIfClosed(err)
			panic(fmt.Errorf("mutex: Lock of a Locker: %w", err))
		}
		tellOnce(err)
	}
}

// timeToUnlock is how long Session.Close waits for the holders of Lockers.
const timeToUnlock = time.Second

// awaitLockers waits until all Lockers are unlocked. All calls share one deadline, so a second Close
// neither cuts the wait short nor repeats it.
func (s *Session) awaitLockers() {
	ctx, cancel := context.WithDeadline(context.Background(), s.closeBeganAt().Add(timeToUnlock))
	defer cancel()
	s.locals.lockerHolds.Wait(ctx)
}

// timeToExit is how long a program has to exit after it has closed its session, before a goroutine
// that still wants a lock panics.
const timeToExit = 5 * time.Second

// awaitExitIfClosed delays the panic about err if the session is closed. It also asks the session,
// since err names only the context if that has ended just after Close.
func (l *locker) awaitExitIfClosed(err error) {
	m, leased := l.m.(*Leased)
	closed := errors.Is(err, ErrClosed) || leased && m.s.closed()
	if !closed || fail.IsInvalid(err) {
		return
	}
	if leased {
		<-m.s.closingCtx.Done() // in an outage, Close can take longer than timeToExit
	}
	time.Sleep(timeToExit)
}

// waitingError explains why the Lock of a Locker is still waiting.
type waitingError struct {
	// server is empty if the backend has no name. For a quorum, cause names the nodes.
	server string

	cause error
}

func (e *waitingError) Error() string { return fmt.Sprintf("%s: %v", e.summary(), e.cause) }
func (e *waitingError) Unwrap() error { return e.cause }

func (e *waitingError) summary() string {
	if errors.Is(e.cause, backend.ErrClientClosed) {
		return "the program has closed the backend or its client before the session, and Lock keeps waiting"
	}
	if errors.Is(e.cause, ErrBacklog) {
		return "Lock keeps waiting behind other requests to the lock server"
	}
	server := strings.TrimSpace("the lock server " + e.server)
	return server + " can't be used, and Lock keeps waiting for it"
}

// server returns the name of the backend, if it has one.
func (l *locker) server() string {
	m, ok := l.m.(*Leased)
	if !ok {
		return ""
	}
	named, ok := backend.As[backend.Namer](m.s.backend)
	if !ok {
		return ""
	}
	return named.Name()
}

// lock calls Lock or TryLock of the Mutex. If the Mutex is a *Leased, lock also passes the
// backend's error to the callback unavailable as soon as an outage is noticed.
func (l *locker) lock(waits acquire.WaitFor, unavailable func(error)) error {
	m, ok := l.m.(*Leased)
	switch {
	case !ok && waits == acquire.ForHolder:
		return l.m.Lock(l.ctx)
	case !ok:
		return l.m.TryLock(l.ctx)
	}
	h, err := m.s.lock(l.ctx, request{key: m.key, opts: m.opts, waits: waits, kind: lockerHold, onAttempt: unavailable})
	if err == nil {
		h.inner.ReportLoss() // the caller of a Locker has no way to ask about a loss
	}
	return err
}

func (l *locker) TryLock() bool {
	err := l.lock(acquire.ForNothing, nil)
	if isMisuse(err) {
		l.awaitExitIfClosed(err)
		panic(fmt.Errorf("mutex: TryLock of a Locker: %w", err))
	}
	return err == nil
}

func (l *locker) Unlock() {
	h, err := l.unlock()
	switch {
	case err == nil:
	case h != nil && errors.Is(err, ErrLost):
		h.inner.ReportLoss() // does nothing if the loss was already reported
	case errors.Is(err, ErrNotLocked) || isMisuse(err):
		panic(fmt.Errorf("mutex: Unlock of a Locker: %w", err))
	default:
		l.report(fail.WithReleaseHeadline(err))
	}
}

// unlock unlocks the Mutex. For a *Leased it also returns the hold that it ended, if any.
func (l *locker) unlock() (*Hold, error) {
	m, ok := l.m.(*Leased)
	if !ok {
		return nil, l.m.Unlock(l.ctx)
	}
	var h *Hold
	if m.opts.Reader {
		h = m.s.locals.takeCurrentReader(m.key, lockerHold)
	} else {
		h = m.s.locals.takeCurrent(m.key)
	}
	if h == nil {
		return nil, fail.WithKey("unlock", m.key, ErrNotLocked)
	}
	defer h.retryInBackground(l.ctx)
	return h, h.Unlock(l.ctx)
}

func (l *locker) report(err error) {
	if m, ok := l.m.(*Leased); ok {
		m.s.opts.Report(m.key, err)
	} else {
		message, cause := logEntry(err)
		slog.Error(message, "error", cause)
	}
}

// isMisuse reports whether repeating the call would always give the same error.
func isMisuse(err error) bool { return errors.Is(err, ErrClosed) || fail.IsInvalid(err) }
