package mutex

import (
	"context"
	"errors"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/mutex/internal/fail"
)

const (
	// smallSemaphoreSlots is the largest number of slots for which the first waiter, which holds
	// the queue lock, joins the queue of every slot. With more slots it polls.
	smallSemaphoreSlots = 32

	// slotsPerProbe is the number of slots in one probe. It leaves room for the queue lock.
	slotsPerProbe = backend.MaxProbe - 1

	// maxProbePause is the longest pause between a waiter's probes if one request covers all slots.
	// For larger semaphores, longestProbePause multiplies it by the number of requests.
	maxProbePause = 200 * time.Millisecond
)

// probeState is what a caller has learned from probes, which find free slots without taking them.
// With probes, a TryAcquire on a full semaphore of 200 slots takes 2 round trips instead of 200.
type probeState struct {
	off      bool // the backend has no probes, or has declined
	answered bool // the last probe had a result

	// A slot's stamp changes with its holder. The first waiter, which holds the queue lock,
	// compares stamps to find out whether other callers overtake it.
	// stamps has the last non-zero stamp of each slot. It is nil unless the caller has the queue
	// lock.
	stamps map[int]backend.Stamp

	overtaken bool  // a slot has changed hands between two probes
	silence   error // set if the last probe has found the store silent
}

// probe returns the slots that look free, in the given order, and whether the queue lock is held.
// If ok is false, the caller tries to lock the slots instead, which also reveals any error.
func (c *slotCall) probe(ctx context.Context, slots []int) (free []int, queued, ok bool) {
	p := &c.probes
	if p.off {
		return nil, false, false
	}
	keys := make([]string, len(slots), len(slots)+1)
	for j, i := range slots {
		keys[j] = c.slotKey(i)
	}
	keys = append(keys, c.queueLockKey())
	stamps, err := c.sendProbe(ctx, keys)
	p.answered = err == nil && len(stamps) == len(keys)
	if !p.answered {
		p.off = errors.Is(err, errors.ErrUnsupported)
		return nil, false, false
	}
	for j, i := range slots {
		switch {
		case stamps[j] == 0 || c.s.hasUnusedLease(keys[j]):
			free = append(free, i)
		case p.stamps != nil:
			changedHands := p.stamps[i] != 0 && p.stamps[i] != stamps[j]
			p.overtaken = p.overtaken || changedHands
			p.stamps[i] = stamps[j]
		}
	}
	// The server has answered, so clear any recorded outage, but only if no slot is free. If a slot
	// is free, an Acquire follows and clears the outage. That is better evidence, since it also
	// shows whether the server accepts writes.
	if len(free) == 0 {
		c.s.acquirer.EndOutage()
		c.contended = true
	}
	c.sizeWatch.mostSlotsHeld.Store(2*len(free) < len(slots))
	queueStamp := stamps[len(slots)]
	return free, queueStamp != 0, true
}

// canKeepProbing reports whether the holder of the queue lock may keep probing instead of queueing
// for slots. Between two probes, other callers may take every slot that becomes free, and only
// queueing prevents that. So a waiter stops probing once it has been overtaken and has waited for
// rescanInterval. The result is also false if the backend has no Waiter, since Options.Wait then
// decides when to ask again.
func (c *slotCall) canKeepProbing(waited time.Duration) bool {
	mayStarve := c.probes.overtaken && waited >= rescanInterval
	return c.probes.answered && c.s.stack.Waiter() != nil && !mayStarve
}

// longestProbePause grows with the number of requests that a probe of all slots takes.
func (c *slotCall) longestProbePause() time.Duration {
	const mostPages = int(rescanInterval / maxProbePause)
	pages := min(1+c.n/slotsPerProbe, mostPages)
	return time.Duration(pages) * maxProbePause
}

// hasUnusedLease reports whether the session has a lease of key that no hold uses. The session's
// next Lock reuses that lease or completes its release, so the key counts as free for this session.
func (s *Session) hasUnusedLease(key string) bool {
	return s.locals.state(key).lingers || s.leases.Releasing(key)
}

// sendProbe calls the backend's Probe. The result is only a hint, so sendProbe does not wait long
// for the answer.
func (c *slotCall) sendProbe(ctx context.Context, keys []string) (_ []backend.Stamp, err error) {
	s := c.s
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	if !s.work.Begin() {
		return nil, ErrClosed
	}
	defer s.work.End()
	timeout := fail.SlowCall
	if _, bounded := ctx.Deadline(); !bounded && s.opts.Patience > 0 {
		timeout = min(timeout, s.opts.Patience)
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	stop := context.AfterFunc(s.openCtx, cancel)
	defer stop()

	var request fail.LastRequest
	s.leases.Silence.Begin(&request)
	defer func() { // runs even if the backend panics
		s.leases.Silence.End(&request, keys[0], err)
		c.probes.silence = s.leases.Silence.Err(&request, 0)
	}()
	return s.stack.Probe(ctx, keys)
}
