package interrupt

import (
	"context"
	"time"

	"github.com/distmutex/distmutex/mutex"
)

// maxWait outlasts a contender that does not hang, but no outage.
const maxWait = 3 * time.Second

var withMaxWait = mutex.LockOptions{MaxWait: maxWait}

// maxWaitRows are the test programs for the calls that MaxWait limits. TestSearch leaves them out,
// since they send the same requests as the rows without MaxWait.
var maxWaitRows = expectMaxWait([]row{
	{name: "Lock", lock: singleLock, program: func(r *run) {
		lockAndUnlock(r, "Lock", waitsForBackend, func(m *mutex.Leased, ctx context.Context) error { return m.With(withMaxWait).Lock(ctx) })
	}},
	{name: "TryLock", lock: singleLock, program: func(r *run) {
		lockAndUnlock(r, "TryLock", failsIfHeld, func(m *mutex.Leased, ctx context.Context) error { return m.With(withMaxWait).TryLock(ctx) })
	}},
	{name: "Hold", lock: singleLock, program: func(r *run) {
		r.hold("Hold", waitsForBackend, func() (handle, error) { return r.limitedMutex().Hold(r.ctx) })
	}},
	{name: "ForJob.TryHold", lock: singleLock, program: func(r *run) {
		r.hold("TryHold", failsIfHeld, func() (handle, error) { return r.limitedMutex().ForJob().TryHold(r.ctx) })
	}},
	{name: "Do", lock: singleLock, program: func(r *run) {
		r.do("Do", waitsForBackend, maxWait, func(f func(context.Context) error) error { return r.limitedMutex().Do(r.ctx, f) })
	}},
	{name: "TryDo", lock: singleLock, program: func(r *run) {
		r.do("TryDo", failsIfHeld|waitsForBackend, maxWait, func(f func(context.Context) error) error { return r.limitedMutex().TryDo(r.ctx, f) })
	}},

	{name: "RLock", lock: lockReadByProgram, noHold: true, program: func(r *run) {
		readAndUnlock(r, "RLock", waitsForBackend, (*mutex.RWMutex).RLock)
	}},
	{name: "TryRLock", lock: lockReadByProgram, noHold: true, program: func(r *run) {
		readAndUnlock(r, "TryRLock", failsIfHeld, (*mutex.RWMutex).TryRLock)
	}},
	{name: "RHold", lock: lockReadByProgram, noHold: true, program: func(r *run) {
		r.hold("RHold", waitsForBackend, func() (handle, error) { return r.limitedMutex().RHold(r.ctx) })
	}},
	{name: "TryRHold", lock: lockReadByProgram, noHold: true, program: func(r *run) {
		r.hold("TryRHold", failsIfHeld, func() (handle, error) { return r.limitedMutex().TryRHold(r.ctx) })
	}},
	{name: "RDo", lock: lockReadByProgram, noHold: true, program: func(r *run) {
		r.do("RDo", waitsForBackend, maxWait, func(f func(context.Context) error) error { return r.limitedMutex().RDo(r.ctx, f) })
	}},
	{name: "TryRDo", lock: lockReadByProgram, noHold: true, program: func(r *run) {
		r.do("TryRDo", failsIfHeld|waitsForBackend, maxWait, func(f func(context.Context) error) error { return r.limitedMutex().TryRDo(r.ctx, f) })
	}},

	{name: "All.Hold", lock: groupLock, waitsWhileHolding: true, usesBatches: true, program: func(r *run) {
		r.hold("Hold", waitsForBackend, func() (handle, error) { return r.limitedGroup().Hold(r.ctx) })
	}},
	{name: "All.TryHold", lock: groupLock, usesBatches: true, program: func(r *run) {
		r.hold("TryHold", failsIfHeld, func() (handle, error) { return r.limitedGroup().TryHold(r.ctx) })
	}},
	{name: "All.Do", lock: groupLock, program: func(r *run) {
		r.do("Do", waitsForBackend, maxWait, func(f func(context.Context) error) error {
			return r.limitedGroup().Do(r.ctx, func(ctx context.Context, _ *mutex.Holds) error { return f(ctx) })
		})
	}},

	{name: "Semaphore.Acquire", lock: semaphoreLock(2, 2), waitsWhileHolding: true, program: func(r *run) {
		r.hold("Acquire", waitsForBackend, func() (handle, error) { return r.limitedSemaphore().Acquire(r.ctx, 2) })
	}},
	{name: "Semaphore.TryAcquire", lock: semaphoreLock(2, 2), program: func(r *run) {
		r.hold("TryAcquire", failsIfHeld, func() (handle, error) { return r.limitedSemaphore().TryAcquire(r.ctx, 2) })
	}},
	{name: "Semaphore.Do", lock: semaphoreLock(1, 2), program: func(r *run) {
		r.do("Do", waitsForBackend, maxWait, func(f func(context.Context) error) error { return r.limitedSemaphore().Do(r.ctx, 1, f) })
	}},
})

func expectMaxWait(rows []row) []row {
	for i := range rows {
		rows[i].name = "MaxWait-" + rows[i].name
		rows[i].hasMaxWait = true
	}
	return rows
}

func (r *run) limitedMutex() *mutex.RWMutex { return r.s.RWMutex(key).With(withMaxWait) }
func (r *run) limitedGroup() *mutex.Group   { return r.s.All(groupKeys...).With(withMaxWait) }

func (r *run) limitedSemaphore() *mutex.Semaphore {
	return r.s.Semaphore(semaphoreKey, 2).With(withMaxWait)
}

// readAndUnlock makes no claim, since a read lock without a handle does not show its validity.
func readAndUnlock(r *run, name string, kind callKind, lock func(*mutex.RWMutex, context.Context) error) {
	m := r.limitedMutex()
	if r.call(name, kind, func() error { return lock(m, r.ctx) }) != nil {
		return
	}
	r.noteEntry()
	r.call("RUnlock", 0, func() error { return m.RUnlock(r.ctx) })
}

// timeSinceMaxWait returns for how long the program's call has waited beyond MaxWait. ok is false if
// the row has no MaxWait, the program has had the lock, or MaxWait has not passed. The caller must
// hold r.mu.
func (r *run) timeSinceMaxWait() (late time.Duration, ok bool) {
	late = time.Since(r.programStart) - maxWait
	return late, r.row.hasMaxWait && !r.entered && late >= 0
}

// checkMaxWait is called when a wait may have ended. It checks that the wait has not outlasted MaxWait.
func (r *run) checkMaxWait() {
	r.mu.Lock()
	late, ok := r.timeSinceMaxWait()
	r.mu.Unlock()
	if ok && late > timingSlack {
		r.failf("the wait has ended %v after MaxWait", late)
	}
}
