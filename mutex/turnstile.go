package mutex

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// A writer whose backend has no Wait, or one that keeps no place for it, lets new readers pass.
// It stops them with a second lock, the key's turnstile (A. Downey, "The Little Book of Semaphores").
// Only progress depends on that lock, so its errors are ignored.

const (
	// turnstileEvery is the interval at which such a writer tries to lock the turnstile, and at which
	// a session looks at it while the key is read without a break.
	turnstileEvery = time.Second

	// Readers that overlap may have different tokens, as those of different processes do on etcd. So
	// a session also looks after this many leases and this much time, whatever their tokens were.
	blindLeases = 32
	blindEvery  = 10 * time.Second

	// maxRuns bounds the keys whose runs a session remembers.
	maxRuns = 1024
)

func turnstileOf(key string) string { return auxiliaryKey(key, "#turnstile") }

// turnstileRequest is one attempt at the turnstile, as a reader or a writer like the caller.
func (c *lockCall) turnstileRequest() request {
	opts := c.opts.auxiliary(c.opts.Label)
	opts.RenewEvery = max(opts.RenewEvery, 0) // readers would slip through at the end of each term
	return request{key: turnstileOf(c.key), opts: opts, waits: forNothing, kind: provisionalHold, unobserved: true}
}

// turnstile is a writer's part.
type turnstile struct {
	hold *Hold
	due  time.Duration // the next attempt, by the session's clock; zero until readers refuse the writer
}

// shut follows each attempt of c that readers have refused.
func (t *turnstile) shut(ctx context.Context, c *lockCall) {
	now := c.s.clock.Elapsed()
	if t.due == 0 {
		t.due = now + turnstileEvery
	}
	if now < t.due || t.hold != nil && t.hold.Err() == nil {
		return
	}
	t.open(ctx)
	t.hold, _ = c.s.lock(ctx, c.turnstileRequest())
	t.due = now + turnstileEvery
}

// open releases the turnstile in the background, if the writer has it.
func (t *turnstile) open(ctx context.Context) {
	if t.hold != nil {
		ended, cancel := context.WithCancel(ctx)
		cancel() // nobody waits for the release of a provisional hold then
		_ = t.hold.Unlock(ended)
		t.hold = nil
	}
}

// passTurnstile waits while a writer has the turnstile, if it is time to look.
func (c *readCall) passTurnstile() error {
	if !c.s.runs.due(c.key, c.s.clock.Elapsed()) {
		return nil
	}
	ctx := c.s.gates.untilClosed(c.ctx, c.gate)
	defer ctx.Cancel(nil)
	for c.turnstileIsShut(ctx) {
		c.setback(ErrHeld)
		if c.contended = true; c.try() {
			return ErrHeld
		}
		if err := c.pause(ctx); err != nil {
			return err
		}
	}
	if err := c.cancelled(); err != nil {
		return err // it has seen nothing
	}
	c.s.runs.looked(c.key, c.s.clock.Elapsed())
	return nil
}

// turnstileIsShut inspects the turnstile, or reads under it if a layer hides Inspect.
func (c *readCall) turnstileIsShut(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, slowCall)
	defer cancel()
	look := lockCall{request: c.turnstileRequest(), s: c.s, ctx: ctx}
	if seen, err := c.s.stack.Inspect(ctx, look.key); !errors.Is(err, errors.ErrUnsupported) {
		return err == nil && seen.Held && seen.Readers == 0
	}
	h, err := look.run(look.key, look.obtain)
	if err == nil {
		_ = h.Unlock(ctx)
	}
	return errors.Is(err, ErrHeld)
}

// readRuns remembers which keys are read without a break. Only those can starve a writer, so the
// readers of other keys hardly ever look at the turnstile.
type readRuns struct {
	mu    sync.Mutex
	byKey map[string]readRun
}

type readRun struct {
	token  backend.Token // of the session's last shared lease
	owed   int           // looks that are to come because two leases in a row had one token
	looked time.Duration // when the turnstile was last seen open, or the key was first read
	leases int           // since then
}

// granted notes a shared lease.
func (r *readRuns) granted(key string, token backend.Token, now time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	run, known := r.byKey[key]
	if !known {
		run.looked = now
		for other := range r.byKey { // in random order, so each busy key stays for a while now and then
			if len(r.byKey) < maxRuns {
				break
			}
			delete(r.byKey, other)
		}
	}
	if known && token == run.token { // the key was not free in between
		run.owed = 2 // the others may stop just after the first look, and then this session's tokens change
	}
	run.token, run.leases = token, run.leases+1
	r.byKey[key] = run
}

// due reports whether a reader has to look at the turnstile.
func (r *readRuns) due(key string, now time.Duration) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	run := r.byKey[key]
	since := now - run.looked
	return run.owed > 0 && since >= turnstileEvery || run.leases >= blindLeases && since >= blindEvery
}

// looked notes that the turnstile was open.
func (r *readRuns) looked(key string, now time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if run, known := r.byKey[key]; known {
		run.looked, run.leases, run.owed = now, 0, max(run.owed-1, 0)
		r.byKey[key] = run
	}
}
