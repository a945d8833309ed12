package interrupt

import (
	"context"
	"crypto/rand"
	"errors"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/mutex"
)

// sequenceRows are programs that only TestSearch runs. Most make several calls in a row, so that a
// delayed request of one call can arrive during the next.
var sequenceRows = []row{
	{name: "Hold-twice", lock: singleLock, program: holdTwice},
	{name: "Hold-twice-lingering", lock: singleLock, options: mutex.Options{Linger: 10 * time.Millisecond}, program: holdTwice},
	{name: "Hold-twice-async", lock: singleLock, options: mutex.Options{AsyncUnlock: true}, program: holdTwice},
	{name: "Hold-to-its-end", lock: singleLock, options: mutex.Options{RenewEvery: -1}, prepare: prepareHold(nil, renewAndUnlockLate)},
	{name: "All.Renew", lock: groupLock, program: renewGroup},
	{name: "RLock-twice", lock: lockReadByProgram, program: func(r *run) {
		m := r.s.RWMutex(key)
		unlock := func() error { return m.RUnlock(r.ctx) }
		r.workUnderLock(func() error { return m.RLock(r.ctx) }, unlock)
		r.workUnderLock(func() error { return m.TryRLock(r.ctx) }, unlock)
	}},
	{name: "New", lock: singleLock, program: func(r *run) {
		m := must(mutex.New(r.b, key, &mutex.Options{TTL: ttl}))
		r.hold("Hold", waitsForBackend, func() (handle, error) { return m.Hold(r.ctx) })
	}},
	{name: "Acquire-after-Release", lock: singleLock, program: acquireAfterRelease, contentions: []contention{noContender, aheadInRace},
		onlyStores: []string{"redis", "redis-resending", "redis7", "unordered", "plain", "plain-resending", "plain7", "cas"}},
}

// holdTwice calls Hold twice. The second call must succeed, whether the first call got the lock or
// gave up.
func holdTwice(r *run) {
	r.hold("Hold", waitsForBackend, func() (handle, error) { return r.s.Mutex(key).Hold(r.ctx) })
	ctx := context.Background()
	var h *mutex.Hold
	if err := r.call("Hold", uncheckedResult, func() (err error) { h, err = r.s.Mutex(key).Hold(ctx); return err }); err != nil {
		r.failf("the second Hold: %v", err)
		return
	}
	r.work(ctx, r.enterProgramCriticalSection(h), shortWork)
	if err := h.Err(); err != nil {
		r.failf("the second hold has ended: %v", err)
	}
	r.call("Unlock", uncheckedResult, func() error { return h.Unlock(ctx) })
}

func renewGroup(r *run) {
	var hs *mutex.Holds
	if r.call("Hold", waitsForBackend, func() (err error) { hs, err = r.s.All(groupKeys...).Hold(r.ctx); return err }) != nil {
		return
	}
	c := r.enterProgramCriticalSection(hs)
	r.call("Renew", 0, func() error { return hs.Renew(r.ctx) })
	r.work(r.ctx, c, shortWork)
	r.unlock(hs)
}

// renewAndUnlockLate renews by hand, and unlocks only after the term has ended.
func renewAndUnlockLate(r *run, h *mutex.Hold, c *claim) {
	time.Sleep(time.Second)
	r.call("Renew", 0, func() error { return h.Renew(r.ctx) })
	time.Sleep(time.Until(h.Until()) - timingSlack)
	r.leaveCriticalSection(c)
	time.Sleep(2 * timingSlack)
	r.call("Unlock", uncheckedResult, func() error { return h.Unlock(r.ctx) })
}

// acquireAfterRelease imitates a layer that releases a grant to undo it, and then repeats the same
// Acquire. The backend may refuse the second Acquire. If it grants it, a delayed duplicate of the
// release must not free the new grant.
func acquireAfterRelease(r *run) {
	want := backend.Lease{Key: key, Owner: rand.Text(), TTL: ttl, Start: time.Now()}
	acquire := func() (got backend.Lease, err error) {
		err = r.call("Acquire", uncheckedResult, func() (err error) { got, err = r.b.Acquire(r.ctx, want); return err })
		return got, err
	}
	release := func(l backend.Lease) (err error) {
		for range 3 {
			err = r.call("Release", uncheckedResult, func() error { return r.b.Release(context.Background(), l) })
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
		c := r.enterCriticalSection("the program", claimUntil(got.Until, map[string]backend.Token{key: got.Token}))
		r.call("Renew", uncheckedResult, func() error { return r.b.Renew(r.ctx, got) })
		r.work(r.ctx, c, shortWork)
		_ = release(got)
	case !errors.Is(err, backend.ErrHeld):
		_ = release(want)
	}
}
