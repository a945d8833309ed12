// Package mutex is a mutual exclusion lock for many processes.
//
// A [Mutex] has Lock, TryLock and Unlock, each with a context. [New] returns a
// [*Leased], which is a Mutex on any backend.Backend:
//
//	m, err := mutex.New(memory.New(nil), "report", nil)
//	...
//	if err := m.Lock(ctx); err != nil {
//		return err
//	}
//	defer m.Unlock(ctx)
//
// A program with several locks calls [NewSession] once, and [Session.Mutex] for each.
//
// # Which call
//
//   - [Leased.Do] runs a function under the lock, and ends its context if the
//     lock is lost. Use it where you can.
//   - [Leased.Hold] returns a handle, for a lock that outlives one function.
//   - [Leased.Lock] is for code that depends on the interface [Mutex], and
//     [Locker] for code that needs a sync.Locker.
//   - [Leased.TryDo] runs a job on one host of many, and [Leased.Lead] elects a leader.
//   - [Session.All] locks several keys, and [Session.Semaphore] admits n at once.
//   - [Session.RWMutex] admits many readers or one writer, and [RWLocker] gives it the
//     methods of sync.RWMutex.
//   - [Leased.With] gives one lock options of its own.
//
// # Holds end
//
// Lock acquires a lease. The lease lasts for a term ([Options].TTL) and is renewed
// in the background. It is lost if the renewals fail, so a process that has died
// or is cut off blocks nobody for long. A hold can therefore end before Unlock. The
// shortest way to take that into account is [Leased.Do], whose context ends
// when the hold does:
//
//	err := m.Do(ctx, func(ctx context.Context) error {
//		return write(ctx, row) // stops when the lock is lost; carries its token
//	})
//
// [Leased.Hold] gives the same as a handle. [Hold.Until] is the time up to which the
// holder may rely on it, counted by the clock of this machine from before the request
// was sent, less an allowance for drift. About a millisecond before that,
// [Hold.Lost] is closed and the contexts of the hold end, even if no server
// answers.
//
// No signal reaches a process that is paused between a check and a write. A
// resource is safe from that only if it refuses stale tokens: see package
// fencing.
//
// # Errors
//
// Errors are told apart with errors.Is:
//
//   - [ErrHeld]: another holds the lock.
//   - [ErrLost]: the lock was ours, and is not any more; a [*LostError] has the
//     reason.
//   - ctx.Err(): the context ended while Lock waited. If another held the lock,
//     the error is ErrHeld too.
//   - [ErrNotLocked] and [ErrClosed] are misuse, and a *backend.InvalidError is
//     bad input.
//
// After any other error the outcome is unknown: Lock holds nothing then, and
// gives back what it may have got; a failed Unlock can be repeated. It is
// backend.ErrUnavailable if a server was unavailable for longer than Lock waits.
//
// # Sessions
//
// A [Session] manages all locks of one process on one backend, and its Close
// releases them. Goroutines of a session that lock the same key are served nearly
// in order. They always exclude each other: even when the lease is lost, the next
// one waits until the holder has unlocked. Two sessions know nothing of each other,
// even in one process, and each [New] makes another one.
//
// Locks are not reentrant. A hold needs no goroutine of its own, and an unused key
// needs no memory.
package mutex

// To read the code, begin with lock.go. It joins three parts, each of which can be read alone:
//
//	locallock.go      queues the goroutines of a session that want the same key
//	internal/acquire  gets a lease from the backend
//	internal/lease    keeps that lease until it ends: renewals, loss, Unlock
