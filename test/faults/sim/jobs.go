package sim

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/distmutex/distmutex/mutex"
)

// openJobSession begins the session in which the client runs its job.
func (c *client) openJobSession() (err error) {
	p := c.w.plan
	if p.Every == 0 {
		return nil
	}
	c.jobSession, err = mutex.NewSession(c.layers, &mutex.Options{TTL: p.TTL, Wait: c.newBackOff, MinHold: p.Every, MaxHold: c.maxHold(), Report: c.ignoreReport})
	if err == nil {
		c.replaceClock(c.jobSession)
		c.useDeterministicOwners(c.jobSession)
	}
	return err
}

// keptUntil returns the time until which MinHold is sure to keep the key locked. A job's MinHold
// can be longer than a term, and may then end early if faults prevent a renewal.
func (h *hold) keptUntil() time.Duration {
	end := h.grantedAt + h.minHold*99/100
	if h.key == jobKey && h.grantedAt < faultsEnd {
		sure := h.validityEnd
		// Rely on a park only in this mode, in which no node loses its data.
		if h.w.plan.Mode == Rough {
			sure = max(sure, h.parkedUntil)
		}
		end = min(end, sure)
	}
	return end
}

// lead does the step's work under Lead, which must start the work again whenever the lock is lost.
func (u *stepRun) lead(ctx context.Context, s *mutex.Session) error {
	w, leads, sawLoss := u.c.w, false, false
	var lost error
	err := u.do(ctx, leaderKey, func(ctx context.Context, f func(context.Context) error) error {
		lost = s.Mutex(keyName(leaderKey)).With(mutex.LockOptions{MinHold: u.c.plan.MinHold}).Lead(ctx, func(ctx context.Context) error {
			if leads {
				w.log.recordBreach(Truth, "client %d leads again before it has ended", u.c.id)
			}
			leads = true
			defer func() { leads, sawLoss = false, mutex.FromContext(ctx).Err() != nil }()
			return f(ctx)
		})
		return lost
	}, u.c.plan.MinHold)
	// Lead must try to lead again after a loss that its function saw. It may return ErrLost only if
	// the release discovers the loss, after the work is done.
	if sawLoss && errors.Is(lost, mutex.ErrLost) && ctx.Err() == nil {
		w.log.recordBreach(Truth, "client %d does not lead again after %v", u.c.id, lost)
	}
	return err
}

// checkJobRunsOnce runs after the faults. It makes all clients try to start the job within the time
// of one MinHold, and checks that exactly one client runs it.
func (w *world) checkJobRunsOnce() {
	if w.plan.Every == 0 {
		return
	}
	begun := w.now()
	var all sync.WaitGroup
	for _, c := range w.clients {
		if c.isDead() {
			continue
		}
		all.Go(func() {
			r := newRandStream(w.plan.Seed, 15, c.id)
			time.Sleep(r.below(w.plan.Every * 3 / 4))
			u := &stepRun{c: c, step: Step{Verb: Job, Timeout: w.plan.TTL, Writes: 1, Work: ms}, name: [2]int{6, 0}}
			u.run()
		})
	}
	all.Wait()
	if n := w.log.countJobRunsSince(begun); n != 1 && w.plan.promisesProgress() && w.plan.Excludes() {
		w.log.recordBreach(Progress, "the job ran %d times within %v", n, w.plan.Every)
	}
	time.Sleep(w.plan.Every)
	w.waitAndCheckNothingLeft()
	for _, c := range w.clients {
		ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
		if err := c.jobSession.Close(ctx); err != nil && !c.isDead() {
			w.log.recordBreach(Quiet, "client %d did not close its jobs: %v", c.id, err)
		}
		cancel()
	}
}

// countJobRunsSince returns how often the job has run since the given time. After the first run, it
// does not count runs of a client that has had a split vote. Such a client retries, and the retry
// can take longer than MinHold. The Exclusion check verifies MinHold separately.
func (l *ledger) countJobRunsSince(then time.Duration) (n int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, h := range l.holds {
		if h.key == jobKey && h.grantedAt >= then && (n == 0 || l.jobSplitVoteAt[h.client] < then) {
			n++
		}
	}
	return n
}
