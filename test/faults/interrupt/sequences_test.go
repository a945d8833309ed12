package interrupt

import (
	"context"
	"crypto/rand"
	"errors"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/mutex"
)

// sequenceRows are for the search alone. In most, a late request meets a later state of its own caller.
var sequenceRows = []row{
	{name: "Hold-twice", lock: single, program: holdTwice},
	{name: "Hold-twice-lingering", lock: single, options: mutex.Options{Linger: 10 * time.Millisecond}, program: holdTwice},
	{name: "Hold-twice-async", lock: single, options: mutex.Options{AsyncUnlock: true}, program: holdTwice},
	{name: "Hold-to-its-end", lock: single, options: mutex.Options{RenewEvery: -1}, prepare: holding(nil, renewAndOutstay)},
	{name: "All.Renew", lock: group, program: renewGroup},
	{name: "RLock-twice", lock: readByProgram, program: func(r *run) {
		m := r.s.RWMutex(key)
		unlock := func() error { return m.RUnlock(r.ctx) }
		r.guarded(func() error { return m.RLock(r.ctx) }, unlock)
		r.guarded(func() error { return m.TryRLock(r.ctx) }, unlock)
	}},
	{name: "New", lock: single, program: func(r *run) {
		m := must(mutex.New(r.b, key, &mutex.Options{TTL: ttl}))
		r.hold("Hold", patient, func() (handle, error) { return m.Hold(r.ctx) })
	}},
	{name: "Acquire-after-Release", lock: single, program: acquireAfterRelease, contentions: []contention{free, ahead},
		only: []string{"redis", "redis-resending", "redis7", "unordered", "plain", "plain-resending", "plain7", "cas"}},
}

// holdTwice asks for the lock again, whether the first call has got it or has given up.
func holdTwice(r *run) {
	r.hold("Hold", patient, func() (handle, error) { return r.s.Mutex(key).Hold(r.ctx) })
	ctx := context.Background()
	var h *mutex.Hold
	if err := r.call("Hold", foreign, func() (err error) { h, err = r.s.Mutex(key).Hold(ctx); return err }); err != nil {
		r.failf("the second Hold: %v", err)
		return
	}
	r.work(ctx, r.begin(h), shortWork)
	if err := h.Err(); err != nil {
		r.failf("the second hold has ended: %v", err)
	}
	r.call("Unlock", foreign, func() error { return h.Unlock(ctx) })
}

func renewGroup(r *run) {
	var hs *mutex.Holds
	if r.call("Hold", patient, func() (err error) { hs, err = r.s.All(groupKeys...).Hold(r.ctx); return err }) != nil {
		return
	}
	c := r.begin(hs)
	r.call("Renew", 0, func() error { return hs.Renew(r.ctx) })
	r.work(r.ctx, c, shortWork)
	r.unlock(hs)
}

// renewAndOutstay renews by hand, and unlocks only after the term has ended.
func renewAndOutstay(r *run, h *mutex.Hold, c *claim) {
	time.Sleep(time.Second)
	r.call("Renew", 0, func() error { return h.Renew(r.ctx) })
	time.Sleep(time.Until(h.Until()) - slack)
	r.leave(c)
	time.Sleep(2 * slack)
	r.call("Unlock", foreign, func() error { return h.Unlock(r.ctx) })
}

// acquireAfterRelease does what a layer does that has undone a grant and then gets the same Acquire again.
// The backend may refuse, but a late copy of the release must not free the new grant.
func acquireAfterRelease(r *run) {
	want := backend.Lease{Key: key, Owner: rand.Text(), TTL: ttl, Start: time.Now()}
	acquire := func() (got backend.Lease, err error) {
		err = r.call("Acquire", foreign, func() (err error) { got, err = r.b.Acquire(r.ctx, want); return err })
		return got, err
	}
	release := func(l backend.Lease) (err error) {
		for range 3 {
			err = r.call("Release", foreign, func() error { return r.b.Release(context.Background(), l) })
			if err == nil || backend.IsDefinite(err) {
				break
			}
		}
		return err
	}

	got, err := acquire()
	if err == nil {
		if release(got) != nil {
			return
		}
		got, err = acquire()
	}
	switch {
	case err == nil:
		c := r.enter("the program", claimUntil(got.Until, map[string]backend.Token{key: got.Token}))
		r.call("Renew", foreign, func() error { return r.b.Renew(r.ctx, got) })
		r.work(r.ctx, c, shortWork)
		_ = release(got)
	case !errors.Is(err, backend.ErrHeld):
		_ = release(want)
	}
}
