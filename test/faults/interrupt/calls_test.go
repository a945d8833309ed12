package interrupt

import (
	"context"
	"errors"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/mutex"
)

// A row is a short program around one public call. It makes each public call through run.call,
// or through run.hold or run.do, which also check what the call grants.
type row struct {
	name        string
	lock        lock
	program     func(*run)
	prepare     func(*run) (program func(*run)) // instead of program, for a set-up that no fault strikes
	options     mutex.Options                   // of the session under test
	only        []string                        // the stores on which the search plays it, if they are not the usual ones
	contentions []contention                    // likewise for its contenders

	collects   bool // it waits for some keys while it has others, so it also runs behind a hung goroutine
	batches    bool // it uses batches if the backend offers them
	parks      bool // it uses Park even without MinHold
	leads      bool // MinHold counts from the grant, since the leader describes itself before its function runs
	ownOptions bool // its MinHold comes from With, not from the session
	noHold     bool // it holds nothing, so MinHold makes no difference
	imports    bool // another process gives it the lock
}

// rows has at least one row for each public call of package mutex that reaches the backend.
var rows = []row{
	{name: "Lock", lock: single, program: func(r *run) { lockAndUnlock(r, "Lock", patient, (*mutex.Leased).Lock) }},
	{name: "TryLock", lock: single, program: func(r *run) { lockAndUnlock(r, "TryLock", tries, (*mutex.Leased).TryLock) }},
	{name: "Hold", lock: single, contentions: []contention{ahead, behind, crowd}, program: func(r *run) {
		r.hold("Hold", patient, func() (handle, error) { return r.s.Mutex(key).Hold(r.ctx) })
	}},
	{name: "TryHold", lock: single, program: func(r *run) {
		r.hold("TryHold", tries, func() (handle, error) { return r.s.Mutex(key).TryHold(r.ctx) })
	}},
	{name: "Unlock", lock: single, prepare: holding(nil, unlock)},
	{name: "Unlock-during-renewal", lock: single, prepare: holding(untilRenewal, unlock)},
	{name: "Do", lock: single, program: func(r *run) {
		r.do("Do", patient, shortWork, func(f func(context.Context) error) error { return r.s.Mutex(key).Do(r.ctx, f) })
	}},
	{name: "Do-long", lock: single, program: func(r *run) {
		r.do("Do", patient, longWork, func(f func(context.Context) error) error { return r.s.Mutex(key).Do(r.ctx, f) })
	}},
	{name: "TryDo", lock: single, program: func(r *run) {
		r.do("TryDo", tries|patient, shortWork, func(f func(context.Context) error) error { return r.s.Mutex(key).TryDo(r.ctx, f) })
	}},
	{name: "Lead", lock: single, leads: true, program: func(r *run) {
		m := r.s.Mutex(key).With(mutex.LockOptions{MinHold: r.ownOptions().MinHold})
		r.do("Lead", patient, longWork, func(f func(context.Context) error) error { return m.Lead(r.ctx, f) })
	}},

	{name: "All.Hold", lock: group, collects: true, batches: true, program: func(r *run) {
		r.hold("Hold", patient, func() (handle, error) { return r.s.All(groupKeys...).Hold(r.ctx) })
	}},
	{name: "All.TryHold", lock: group, batches: true, program: func(r *run) {
		r.hold("TryHold", tries, func() (handle, error) { return r.s.All(groupKeys...).TryHold(r.ctx) })
	}},
	{name: "All.Do", lock: group, program: func(r *run) {
		r.do("Do", patient, shortWork, func(f func(context.Context) error) error {
			return r.s.All(groupKeys...).Do(r.ctx, func(ctx context.Context, _ *mutex.Holds) error { return f(ctx) })
		})
	}},

	acquireRow("Semaphore.Acquire-one", 1, 2),
	acquireRow("Semaphore.Acquire-some", 2, 3),
	acquireRow("Semaphore.Acquire-all", 2, 2),
	{name: "Semaphore.TryAcquire", lock: slots(2, 3), program: func(r *run) {
		r.hold("TryAcquire", tries, func() (handle, error) { return r.s.Semaphore(pool, 3).TryAcquire(r.ctx, 2) })
	}},
	acquireRow("Semaphore.Acquire-probed", 1, probed),
	{name: "Semaphore.TryAcquire-probed", lock: slots(3, probed), batches: true, program: func(r *run) {
		r.hold("TryAcquire", tries, func() (handle, error) { return r.s.Semaphore(pool, probed).TryAcquire(r.ctx, 3) })
	}},
	{name: "Semaphore.Do", lock: slots(2, 2), program: func(r *run) {
		r.do("Do", patient, shortWork, func(f func(context.Context) error) error { return r.s.Semaphore(pool, 2).Do(r.ctx, 2, f) })
	}},

	{name: "Renew", lock: single, prepare: holding(untilRenewalIsNear, renew)},
	{name: "Export", lock: single, parks: true, prepare: holding(nil, export)},
	{name: "Export-before-renewal", lock: single, parks: true, prepare: holding(untilRenewalIsNear, export)},
	{name: "Export-during-renewal", lock: single, parks: true, prepare: holding(untilRenewal, export)},
	{name: "Import", lock: single, parks: true, imports: true, prepare: importing},
	{name: "Revoke", lock: single, noHold: true, prepare: revoking},
	{name: "Close", lock: single, prepare: holding(nil, closeSession)},
	{name: "Close-during-renewal", lock: single, prepare: holding(untilRenewal, closeSession)},
	{name: "Wanted", lock: single, noHold: true, prepare: holding(nil, func(r *run, h *mutex.Hold, c *claim) {
		r.call("Wanted", 0, func() error { _, err := h.Wanted(r.ctx); return err })
		unlock(r, h, c)
	})},
	{name: "Inspect", lock: single, noHold: true, prepare: watching(func(r *run, token backend.Token) (bool, error) {
		seen, err := r.s.Inspect(r.ctx, key)
		return seen.Held && seen.Token == token, err
	})},
	{name: "List", lock: single, noHold: true, prepare: watching(func(r *run, token backend.Token) (bool, error) {
		all, err := r.s.List(r.ctx, "")
		return len(all) == 1 && all[0].Key == key && all[0].Token == token, err
	})},
	{name: "Leader", lock: single, noHold: true, prepare: watching(func(r *run, token backend.Token) (bool, error) {
		leader, err := r.s.Mutex(key).Leader(r.ctx)
		return leader.Elected && leader.Token == token, err
	})},
	{name: "Follow", lock: single, noHold: true, prepare: following},
	{name: "Semaphore.Inspect", lock: slots(2, 2), noHold: true, prepare: watching(func(r *run, _ backend.Token) (bool, error) {
		seen, err := r.s.Semaphore(pool, 2).Inspect(r.ctx)
		return len(seen.Held) == 2, err
	})},

	{name: "With", lock: single, ownOptions: true, program: func(r *run) {
		r.do("TryDo", tries|patient, shortWork, func(f func(context.Context) error) error {
			return r.s.Mutex(key).With(r.ownOptions()).TryDo(r.ctx, f)
		})
	}},
	{name: "All.With", lock: group, ownOptions: true, program: func(r *run) {
		r.hold("Hold", patient, func() (handle, error) { return r.s.All(groupKeys...).With(r.ownOptions()).Hold(r.ctx) })
	}},
	{name: "Semaphore.With", lock: slots(2, 2), ownOptions: true, program: func(r *run) {
		r.hold("Acquire", patient, func() (handle, error) { return r.s.Semaphore(pool, 2).With(r.ownOptions()).Acquire(r.ctx, 2) })
	}},
}

// ownOptions returns options that differ from those of the session.
func (r *run) ownOptions() mutex.LockOptions {
	o := mutex.LockOptions{TTL: ttl / 2, Label: "own"}
	if r.sc.minHold {
		o.MinHold = minHold
	}
	return o
}

// watching prepares a program that looks at a lock which another process holds all the time. look
// makes the call, and reports whether its result is true.
func watching(look func(*run, backend.Token) (bool, error)) func(*run) func(*run) {
	return func(r *run) func(*run) {
		h := must(r.row.lock.whole(r.ctx, r.otherProcess(), mutex.LockOptions{}))
		time.Sleep(time.Second + slack) // the holder has described itself
		return func(r *run) {
			defer h.Unlock(context.Background())
			r.call(r.row.name, 0, func() error {
				right, err := look(r, r.row.lock.claim(h).tokens[key])
				if err == nil && !right {
					r.failf("%s returned nil with a wrong result", r.row.name)
				}
				return err
			})
		}
	}
}

// following prepares a program that follows a leader until that resigns.
func following(r *run) func(*run) {
	leader := must(r.otherProcess().Mutex(key).Hold(r.ctx))
	return func(r *run) {
		r.others.Go(func() {
			time.Sleep(ttl / 15)
			_ = leader.Unlock(context.Background())
		})
		ctx, stop := context.WithCancel(r.ctx)
		defer stop()
		resigned := false
		r.call("Follow", patient, func() error {
			err := r.s.Mutex(key).Follow(ctx, func(l mutex.Leader) {
				r.step(function, backend.Lease{}, func() error { return nil })
				if resigned = l.Token != leader.Token(); !resigned {
					return
				}
				if time.Until(leader.Until()) > 0 {
					r.failf("Follow reported %+v while the leader had token %d", l, leader.Token())
				}
				stop()
			})
			if resigned && errors.Is(err, context.Canceled) {
				return nil
			}
			if err == nil {
				r.failf("Follow returned nil")
			}
			return err
		})
	}
}

func lockAndUnlock(r *run, name string, m manner, lock func(*mutex.Leased, context.Context) error) {
	l := r.s.Mutex(key)
	if r.call(name, m, func() error { return lock(l, r.ctx) }) != nil {
		return
	}
	h := l.Current()
	if h == nil {
		r.failf("%s returned nil, but Current has no hold", name)
		return
	}
	r.work(r.ctx, r.begin(h), shortWork)
	r.call("Unlock", 0, func() error { return l.Unlock(r.ctx) })
}

func acquireRow(name string, weight, n int) row {
	return row{name: name, lock: slots(weight, n), collects: true, batches: n == probed, program: func(r *run) {
		r.hold("Acquire", patient, func() (handle, error) { return r.s.Semaphore(pool, n).Acquire(r.ctx, weight) })
	}}
}

// holding prepares a program that begins with a hold. The program calls wait, if there is one,
// and then end.
func holding(wait func(*run), end func(*run, *mutex.Hold, *claim)) func(*run) func(*run) {
	return func(r *run) func(*run) {
		h := must(r.s.Mutex(key).Hold(r.ctx))
		c := r.begin(h)
		return func(r *run) {
			if wait != nil {
				wait(r)
			}
			end(r, h, c)
		}
	}
}

// untilRenewal returns while the first renewal is on its way.
func untilRenewal(r *run) {
	select {
	case <-r.renewing:
		time.Sleep(latency / 2)
	case <-time.After(ttl): // a fault has ended the hold
	}
}

// untilRenewalIsNear returns so shortly before the first renewal that this is due while the next
// call waits for a lost message.
func untilRenewalIsNear(*run) { time.Sleep(ttl/3 - readTimeout + shortWork) }

func unlock(r *run, h *mutex.Hold, c *claim) {
	r.leave(c)
	r.unlock(h)
}

func closeSession(r *run, h *mutex.Hold, c *claim) {
	r.leave(c)
	r.note(&r.closed, "the program closes the session")
	if r.call("Close", 0, func() error { return r.s.Close(r.ctx) }) == nil && h.Err() == nil {
		r.failf("Close returned nil, but the hold goes on")
	}
}

func renew(r *run, h *mutex.Hold, c *claim) {
	before := h.Until()
	err := r.call("Renew", 0, func() error { return h.Renew(r.ctx) })
	if err == nil && !h.Until().After(before) && h.Err() == nil {
		r.failf("Renew returned nil, but the hold has gained no validity")
	}
	unlock(r, h, c)
}

func export(r *run, h *mutex.Hold, c *claim) {
	var credential mutex.Credential
	var until time.Time
	asked := time.Now()
	err := r.call("Export", 0, func() (err error) { credential, until, err = h.Export(r.ctx, travel); return err })
	if err != nil {
		if h.Err() != nil && !r.happened(&r.closed, &r.cut) {
			r.failf("the hold did not go on after a failed Export: %v", h.Err())
		}
		r.leave(c)
		// The key may be parked. Only a release ends that, and MinHold sends none.
		if r.unlock(h) != nil && r.happened(&r.dropped, &r.cut, &r.panicked, &r.exited) || r.sc.minHold {
			r.allowKeeping(time.Now().Add(travel))
		}
		return
	}
	r.note(&r.exported, "the hold is exported")
	r.noteUse(until)
	r.forget(c)
	r.unlock(h)
	want := min(travel, maxTTL)
	if r.sc.park {
		want = travel
	}
	if got := until.Sub(asked); got < want-slack {
		r.failf("the credential is good for %v, want %v", got, want)
	}
	time.Sleep(time.Until(until) - slack)
	imported, err := r.otherProcess().Import(context.Background(), credential)
	if err != nil {
		r.failf("Import just before the time that Export gave: %v", err)
		return
	}
	_ = imported.Unlock(context.Background())
}

func importing(r *run) func(*run) {
	giver := must(r.oneSidedProcess().Mutex(key).Hold(r.ctx))
	credential, until, err := giver.Export(r.ctx, travel)
	must(0, err)
	must(0, giver.Unlock(r.ctx))
	return func(r *run) {
		r.hold("Import", 0, func() (handle, error) {
			imported := false
			defer func() {
				if !imported {
					r.allowKeeping(until.Add(slack))
				}
			}()
			h, err := r.s.Import(r.ctx, credential)
			if imported = err == nil; imported && h.Token() <= giver.Token() {
				r.failf("Import gave token %d, want more than the giver's %d", h.Token(), giver.Token())
			}
			return h, err
		})
	}
}

func revoking(r *run) func(*run) {
	victim := must(r.otherProcess().Mutex(key).Hold(r.ctx))
	c := r.enter("the victim", single.claim(victim))
	return func(r *run) {
		r.noteUse(victim.Until())
		err := r.call("Revoke", 0, func() error { return r.s.Revoke(r.ctx, key, victim.Token()) })
		if err == nil && victim.Err() == nil {
			r.failf("Revoke returned nil, but the victim still relies on its hold")
		}
		if err != nil { // it may be revoked all the same, for the rest of its term
			r.allowKeeping(time.Now().Add(ttl))
		}
		r.forget(c)
		_ = victim.Unlock(context.Background())
	}
}
