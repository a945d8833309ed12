package mutex

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/jitter"
	"github.com/distmutex/distmutex/internal/sleep"
)

// Semaphore allows at most n holders at once, over all processes. Its methods may be
// called at the same time.
//
// It has n slots, each of which is a lock of its own: a counter on the nodes of a quorum
// would let in too many. So a slot is renewed, lost, fenced and observed as any lock is.
type Semaphore struct {
	s   *Session
	key string
	n   int
}

// Semaphore returns the semaphore of key, for n at once. All processes have to use the same
// n: with different ones, as many get in as the largest allows. Who waits for a second looks
// whether somebody uses a larger one, and tells Options.Report.
//
// The slots are the locks key#0, key#1 and so on, and key#door is the lock of whoever is next
// to get some. What is wrong with the key or n is the error of Acquire.
func (s *Session) Semaphore(key string, n int) *Semaphore { return &Semaphore{s, key, n} }

// Acquire waits until weight slots are free, and takes them: 1 for most uses, n to be alone.
// Holds.Unlock gives them back. ctx bounds the wait, as that of Lock does.
//
// A weight of 1 may pass those who wait if a slot is free. All others are served one after
// the other, so that one who wants many slots gets them in the end. If a slot is lost
// meanwhile, all are given back, and it starts anew.
func (m *Semaphore) Acquire(ctx context.Context, weight int) (*Holds, error) {
	return m.acquire(ctx, weight, false)
}

// TryAcquire takes weight slots, or returns ErrHeld at once if fewer are free. For more than
// one it does so too if somebody waits.
func (m *Semaphore) TryAcquire(ctx context.Context, weight int) (*Holds, error) {
	return m.acquire(ctx, weight, true)
}

// Do calls f while it has weight slots. The context of f ends when ctx does, and when a slot
// is lost; the rest is as for Leased.Do.
func (m *Semaphore) Do(ctx context.Context, weight int, f func(ctx context.Context) error) error {
	hs, err := m.Acquire(ctx, weight)
	if err != nil {
		return err
	}
	return runAndUnlock(ctx, hs, f)
}

func (m *Semaphore) acquire(ctx context.Context, weight int, try bool) (*Holds, error) {
	switch err := backend.ValidateKey(m.key); {
	case err != nil:
		return nil, err
	case m.n < 1:
		return nil, invalid("Semaphore", "is for %d at once", m.n)
	case weight < 1 || weight > m.n:
		return nil, invalid("weight", "is %d, not 1 to %d", weight, m.n)
	}
	hs, err := m.s.gather(ctx, func(ctx context.Context, hs *Holds) error {
		return m.collect(ctx, hs, weight, try)
	})
	return hs, m.named(err)
}

// named has the error of a slot name the semaphore.
func (m *Semaphore) named(err error) error {
	if e, ok := err.(*backend.Error); ok { //nolint:errorlint // what it wraps stays
		own := *e
		own.Key = m.key
		return &own
	}
	return err
}

func (m *Semaphore) slot(i int) string { return m.key + "#" + strconv.Itoa(i) }

// collect gets slots. Who waits for some while having others has the door to itself: two who
// did so at once could wait for each other for ever.
func (m *Semaphore) collect(ctx context.Context, hs *Holds, weight int, try bool) error {
	if weight > 1 {
		door, err := m.enter(ctx, hs, try)
		if err != nil {
			return err
		}
		defer door.giveBack(ctx)
	}
	if weight < m.n || try { // who wants all asks for all at once
		if err := m.takeFree(ctx, hs, weight, try); err != nil || len(hs.parts) == weight {
			return err
		}
	}
	if try {
		return &backend.Error{Op: "acquire", Key: m.key, Err: ErrHeld}
	}
	if weight == 1 {
		door, err := m.enter(ctx, hs, false)
		if err != nil {
			return err
		}
		defer door.giveBack(ctx)
	}
	return m.await(ctx, hs, weight)
}

// enter locks the door, whose loss is that of all slots as long as they are collected.
func (m *Semaphore) enter(ctx context.Context, hs *Holds, try bool) (*Hold, error) {
	door, err := m.s.lock(ctx, request{key: m.key + "#door", try: try})
	if err == nil {
		hs.keep(door)
	}
	return door, err
}

// takeFree takes slots that are free, up to weight. Unless the caller only tries, it waits for a
// server that is unavailable.
func (m *Semaphore) takeFree(ctx context.Context, hs *Holds, weight int, try bool) error {
	first := int(jitter.Of(newOwner(), 0, time.Duration(m.n)))
	for i := range m.n {
		if len(hs.parts) == weight {
			break
		}
		h, err := m.s.lock(ctx, request{key: m.slot((first + i) % m.n), try: true, waitForServer: !try})
		switch {
		case err == nil:
			hs.add(h)
		case !errors.Is(err, ErrHeld) || ctx.Err() != nil:
			return err
		}
	}
	return nil
}

// await stands in the lines of all other slots at once, and keeps the first that come.
func (m *Semaphore) await(ctx context.Context, hs *Holds, weight int) error {
	waiting, cancel := context.WithCancel(ctx)
	defer cancel()
	type answer struct {
		h   *Hold
		err error
	}
	answers := make(chan answer)
	lines := 0
	for i := range m.n {
		if hs.has(m.slot(i)) {
			continue
		}
		lines++
		go func() {
			h, err := m.s.lock(waiting, request{key: m.slot(i)})
			answers <- answer{h, err}
		}()
	}
	looked := make(chan struct{})
	go func() {
		defer close(looked)
		m.lookForLarger(waiting)
	}()
	defer func() { <-looked }()
	defer cancel()

	var failed error
	for range lines {
		a := <-answers
		switch {
		case a.err == nil && waiting.Err() == nil:
			hs.add(a.h)
		case a.err == nil:
			a.h.giveBack(waiting)
		case failed == nil && len(hs.parts) < weight:
			failed = a.err
		}
		if failed != nil || len(hs.parts) == weight {
			cancel()
		}
	}
	if failed != nil && ctx.Err() != nil {
		return &backend.Error{Op: "lock", Key: m.key, Err: oneLine([]error{ctx.Err(), ErrHeld})}
	}
	return failed
}

// lookForLarger looks, after a while, whether the first slot that we don't have is in use.
// It is free if all use the same n, since only who has the door looks.
func (m *Semaphore) lookForLarger(ctx context.Context) {
	if !sleep.For(ctx, time.Second) {
		return
	}
	h, err := m.s.lock(ctx, request{key: m.slot(m.n), try: true})
	switch {
	case err == nil:
		h.giveBack(ctx)
	case errors.Is(err, ErrHeld) && ctx.Err() == nil:
		m.s.opts.Report(m.key, fmt.Errorf("semaphore %q: another process allows more than %d at once: use the same number everywhere", m.key, m.n))
	}
}

func (hs *Holds) has(key string) bool {
	for _, h := range hs.parts {
		if h.Key() == key {
			return true
		}
	}
	return false
}
