package interrupt

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/sleep"
	"github.com/distmutex/distmutex/mutex"
)

// handle is a *mutex.Hold or a *mutex.Holds.
type handle interface {
	Err() error
	Until() time.Time
	Context(context.Context) (context.Context, context.CancelFunc)
	Unlock(context.Context) error
}

// A lockSpec describes what a row locks: a key, a group or a semaphore.
type lockSpec struct {
	keys         []string // the keys that a caller can hold
	internalKeys []string // the keys that package mutex locks for itself
	sizeLocks    []string // keys that package mutex keeps for up to sizeLockLifetime after their last use
	keysWanted   int      // how many of keys the program asks for
	reader       party    // which party, if any, only reads

	takePart takeFunc // takes enough keys to block the program
	takeAll  takeFunc
}

type party int

const (
	nobody party = iota
	theProgram
	theContender
)

type takeFunc func(context.Context, *mutex.Session, mutex.LockOptions) (handle, error)

const sizeLockLifetime = 2 * time.Second

const (
	key          = "job"
	semaphoreKey = "pool"
)

var (
	singleLock = lockSpec{keys: []string{key}, keysWanted: 1, takePart: holdKey(key), takeAll: holdKey(key)}

	groupKeys = []string{"a", "b", "c"}
	groupLock = lockSpec{keys: groupKeys, keysWanted: len(groupKeys), takePart: holdKey("b"),
		takeAll: func(ctx context.Context, s *mutex.Session, o mutex.LockOptions) (handle, error) {
			return s.All(groupKeys...).With(o).Hold(ctx)
		}}
)

func holdKey(key string) takeFunc {
	return func(ctx context.Context, s *mutex.Session, o mutex.LockOptions) (handle, error) {
		return s.Mutex(key).With(o).Hold(ctx)
	}
}

// semaphoreLock describes a semaphore with n slots, of which the program wants weight.
func semaphoreLock(weight, n int) lockSpec {
	acquire := func(weight int) takeFunc {
		return func(ctx context.Context, s *mutex.Session, o mutex.LockOptions) (handle, error) {
			return s.Semaphore(semaphoreKey, n).With(o).Acquire(ctx, weight)
		}
	}
	l := lockSpec{internalKeys: []string{semaphoreKey + "#door"}, sizeLocks: []string{semaphoreKey + "#n1", semaphoreKey + "#n2"}, keysWanted: weight, takePart: acquire(n - weight + 1), takeAll: acquire(n)}
	for i := range n {
		l.keys = append(l.keys, fmt.Sprint(semaphoreKey, "#", i))
	}
	return l
}

// storedKeys returns all keys that may be locked during a run.
func (l lockSpec) storedKeys() []string { return slices.Concat(l.keys, l.internalKeys) }

// claim returns the keys, tokens and validity that h reports.
func (l lockSpec) claim(h handle) claim {
	c := claim{err: h.Err, until: h.Until, tokens: map[string]backend.Token{}}
	switch h := h.(type) {
	case *mutex.Hold:
		c.tokens[h.Key()] = h.Token()
	case *mutex.Holds:
		for _, key := range l.keys {
			if token := h.Token(key); token != 0 {
				c.tokens[key] = token
			}
		}
	}
	c.keysWanted = len(c.tokens)
	return c
}

// claimOf returns the keys, tokens and validity that h reports. Unlike lockSpec.claim, it also
// works on a store without tokens.
func (r *run) claimOf(h handle) claim {
	c := r.row.lock.claim(h)
	// Without tokens, claim can't tell which keys are held. A group holds all of its keys, so claim
	// them all.
	if r.wire != nil && r.sc.store.plain && len(c.tokens) == 0 {
		for _, key := range r.row.lock.keys {
			c.tokens[key] = 0
		}
		c.keysWanted = len(c.tokens)
	}
	return c
}

// enterProgramCriticalSection starts the program's critical section under h.
func (r *run) enterProgramCriticalSection(h handle) *claim {
	c := r.claimOf(h)
	c.keysWanted = r.row.lock.keysWanted
	c.shared = r.row.lock.reader == theProgram
	since := time.Now()
	r.noteEntry()
	r.mu.Lock()
	if r.row.leads {
		since = r.lastGrantAt
	}
	r.mu.Unlock()
	entered := r.enterCriticalSection("the program", c)
	if r.sc.minHold {
		r.expectMinHold(c, since)
	}
	return entered
}

// noteEntry records that the program has got the lock.
func (r *run) noteEntry() {
	r.checkMaxWait()
	r.mu.Lock()
	defer r.mu.Unlock()
	r.entered = true
}

// work is the program's critical section. It stops early when ctx ends.
func (r *run) work(ctx context.Context, c *claim, d time.Duration) {
	defer r.leaveCriticalSection(c)
	sleep.For(ctx, d)
}

// hold makes a public call that acquires a lock and returns its handle. It then runs a short
// critical section, and unlocks.
func (r *run) hold(name string, m callKind, get func() (handle, error)) {
	var h handle
	if r.call(name, m, func() (err error) { h, err = get(); return err }) != nil {
		return
	}
	ctx, cancel := h.Context(r.ctx)
	defer cancel()
	r.work(ctx, r.enterProgramCriticalSection(h), shortWork)
	r.unlock(h)
}

func (r *run) unlock(h handle) error {
	return r.call("Unlock", 0, func() error { return h.Unlock(r.ctx) })
}

// do makes a public call, such as Do, that runs a callback under the lock. The callback sleeps for
// d.
func (r *run) do(name string, m callKind, d time.Duration, call func(f func(context.Context) error) error) {
	ran := false
	f := func(ctx context.Context) error {
		ran = true
		c := r.enterProgramCriticalSection(handleOf(ctx))
		defer r.leaveCriticalSection(c)
		r.step(functionStep, backend.Lease{}, func() error { sleep.For(ctx, d); return nil })
		if _, ok := ctx.Deadline(); ok && r.row.hasMaxWait {
			r.failf("%s has put MaxWait on its function", name)
		}
		return nil
	}
	if err := r.call(name, m, func() error { return call(f) }); err == nil && !ran {
		r.failf("%s returned nil, but did not call the function", name)
	}
}

// handleOf returns the Hold or Holds that is stored in ctx, the context of a function that runs
// under a lock.
func handleOf(ctx context.Context) handle {
	if hs := mutex.HoldsFromContext(ctx); hs != nil {
		return hs
	}
	return mutex.FromContext(ctx)
}
