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

// A lock describes what a row locks: a key, a group or a semaphore.
type lock struct {
	keys    []string // that a caller can have
	other   []string // that package mutex locks for itself
	markers []string // that it keeps for up to markerLife after their last use
	want    int      // how many of keys the program asks for
	reader  party    // who of the two only reads

	part  taker // takes enough to block the program
	whole taker // takes all keys
}

type party int

const (
	nobody party = iota
	theProgram
	theContender
)

type taker func(context.Context, *mutex.Session, mutex.LockOptions) (handle, error)

const markerLife = 2 * time.Second

const (
	key  = "job"
	pool = "pool"
)

var (
	single = lock{keys: []string{key}, want: 1, part: holdKey(key), whole: holdKey(key)}

	groupKeys = []string{"a", "b", "c"}
	group     = lock{keys: groupKeys, want: len(groupKeys), part: holdKey("b"),
		whole: func(ctx context.Context, s *mutex.Session, o mutex.LockOptions) (handle, error) {
			return s.All(groupKeys...).With(o).Hold(ctx)
		}}
)

func holdKey(key string) taker {
	return func(ctx context.Context, s *mutex.Session, o mutex.LockOptions) (handle, error) {
		return s.Mutex(key).With(o).Hold(ctx)
	}
}

// slots is the lock of a program that wants weight of n slots.
func slots(weight, n int) lock {
	acquire := func(weight int) taker {
		return func(ctx context.Context, s *mutex.Session, o mutex.LockOptions) (handle, error) {
			return s.Semaphore(pool, n).With(o).Acquire(ctx, weight)
		}
	}
	l := lock{other: []string{pool + "#door"}, markers: []string{pool + "#n1", pool + "#n2"}, want: weight, part: acquire(n - weight + 1), whole: acquire(n)}
	for i := range n {
		l.keys = append(l.keys, fmt.Sprint(pool, "#", i))
	}
	return l
}

// stored returns all keys that may be locked during a run.
func (l lock) stored() []string { return slices.Concat(l.keys, l.other) }

// claim returns what h says that its caller has.
func (l lock) claim(h handle) claim {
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
	c.want = len(c.tokens)
	return c
}

// claimOf is lock.claim for the row's lock, also on a store without tokens.
func (r *run) claimOf(h handle) claim {
	c := r.row.lock.claim(h)
	if r.wire != nil && r.sc.store.plain && len(c.tokens) == 0 { // a group, which has all of its keys
		for _, key := range r.row.lock.keys {
			c.tokens[key] = 0
		}
		c.want = len(c.tokens)
	}
	return c
}

// begin starts the program's critical section under h.
func (r *run) begin(h handle) *claim {
	c := r.claimOf(h)
	c.want = r.row.lock.want
	c.shared = r.row.lock.reader == theProgram
	since := time.Now()
	r.mu.Lock()
	r.entered = true
	if r.row.leads {
		since = r.granted
	}
	r.mu.Unlock()
	entered := r.enter("the program", c)
	if r.sc.minHold {
		r.expectMinHold(c, since)
	}
	return entered
}

// work is the program's critical section. It stops early when ctx ends.
func (r *run) work(ctx context.Context, c *claim, d time.Duration) {
	defer r.leave(c)
	sleep.For(ctx, d)
}

// hold makes a call that returns a handle, works under it, and unlocks it.
func (r *run) hold(name string, m manner, get func() (handle, error)) {
	var h handle
	if r.call(name, m, func() (err error) { h, err = get(); return err }) != nil {
		return
	}
	ctx, cancel := h.Context(r.ctx)
	defer cancel()
	r.work(ctx, r.begin(h), shortWork)
	r.unlock(h)
}

func (r *run) unlock(h handle) error {
	return r.call("Unlock", 0, func() error { return h.Unlock(r.ctx) })
}

// do makes a call that runs a function under the lock. The function works for d.
func (r *run) do(name string, m manner, d time.Duration, call func(f func(context.Context) error) error) {
	ran := false
	f := func(ctx context.Context) error {
		ran = true
		c := r.begin(handleOf(ctx))
		defer r.leave(c)
		r.step(function, backend.Lease{}, func() error { sleep.For(ctx, d); return nil })
		return nil
	}
	if err := r.call(name, m, func() error { return call(f) }); err == nil && !ran {
		r.failf("%s returned nil, but did not call the function", name)
	}
}

// handleOf returns the lock under which a function runs.
func handleOf(ctx context.Context) handle {
	if hs := mutex.HoldsFromContext(ctx); hs != nil {
		return hs
	}
	return mutex.FromContext(ctx)
}
