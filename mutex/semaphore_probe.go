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
	// For larger semaphores, longestPause multiplies it by the number of requests.
	maxProbePause = 200 * time.Millisecond
)

// prober finds the free slots of a semaphore for one caller, without taking them.
// With probes, a TryAcquire on a full semaphore of 200 slots takes 2 round trips instead of 200.
type prober struct {
	*Semaphore
	sizeWatch *sizeWatch

	state proberState

	// A slot's stamp changes with its holder. The first waiter, which holds the queue lock,
	// compares stamps to find out whether other callers overtake it.
	stamps    map[int]backend.Stamp // last non-zero stamp by slot; nil without the queue lock
	overtaken bool                  // a slot has changed hands between two probes
}

// proberState says whether the caller can rely on probes.
type proberState uint8

const (
	probesOff     proberState = iota // the backend has no probes, or has declined
	probesOn                         // there was no probe yet, or the last probe failed
	probeAnswered                    // the last probe had a result
)

func newProber(m *Semaphore, size *sizeWatch) prober {
	p := prober{Semaphore: m, sizeWatch: size}
	if m.s.stack.CanBatch() {
		p.state = probesOn
	}
	return p
}

// allUsedLocally reports whether goroutines of the session have or want every slot. A try is then
// refused without a request.
func (p *prober) allUsedLocally() bool {
	for i := range p.n {
		if !p.s.locals.state(p.slotKey(i)).inUse {
			return false
		}
	}
	return true
}

// probe returns the slots that look free, in the given order, and whether the queue lock is held.
// If ok is false, the caller tries to lock the slots instead, which also reveals any error.
func (p *prober) probe(ctx context.Context, slots []int) (free []int, queued, ok bool) {
	if p.state == probesOff {
		return nil, false, false
	}
	keys := make([]string, len(slots), len(slots)+1)
	for j, i := range slots {
		keys[j] = p.slotKey(i)
	}
	keys = append(keys, p.queueLockKey())
	stamps, err := p.s.probe(ctx, keys)
	if err != nil || len(stamps) != len(keys) {
		p.state = probesOn
		if errors.Is(err, errors.ErrUnsupported) {
			p.state = probesOff
		}
		return nil, false, false
	}
	p.state = probeAnswered
	for j, i := range slots {
		if stamps[j] == 0 || p.s.hasUnusedLease(keys[j]) {
			free = append(free, i)
		} else {
			p.noteStamp(i, stamps[j])
		}
	}
	// The server has answered, so clear any recorded outage. But if a slot is free, let the Acquire
	// that follows clear it, since an Acquire also shows whether the server accepts writes.
	if len(free) == 0 {
		p.s.acquirer.EndOutage()
	}
	p.sizeWatch.mostSlotsHeld.Store(2*len(free) < len(slots))
	queueStamp := stamps[len(slots)]
	return free, queueStamp != 0, true
}

// noteStamp sets p.overtaken if the stamp shows that the slot has a new holder since the last
// probe. It does nothing unless the caller holds the queue lock.
func (p *prober) noteStamp(slot int, stamp backend.Stamp) {
	if p.stamps == nil {
		return
	}
	if last := p.stamps[slot]; last != 0 && last != stamp {
		p.overtaken = true
	}
	p.stamps[slot] = stamp
}

// canKeepProbing reports whether the holder of the queue lock can keep probing instead of queueing
// for slots, given how long it has waited. Other callers may take each slot between two probes.
// Only a queue prevents that, so a waiter that has been overtaken queues from then on. Without a
// Waiter, Options.Wait decides when to ask again.
func (p *prober) canKeepProbing(waited time.Duration) bool {
	mayStarve := p.overtaken && waited >= rescanInterval
	return p.state == probeAnswered && p.s.hasWaiter && !mayStarve
}

// pause returns the time until the next probe. It is a small part of the wait so far.
func (p *prober) pause(waited time.Duration) time.Duration {
	return min(time.Millisecond+waited/8, p.longestPause())
}

// longestPause returns the longest time between two probes. It grows with the number of requests
// that a probe of all slots takes, up to rescanInterval.
func (p *prober) longestPause() time.Duration {
	const mostPages = int(rescanInterval / maxProbePause)
	pages := min(1+p.n/slotsPerProbe, mostPages)
	return time.Duration(pages) * maxProbePause
}

// hasUnusedLease reports whether the session has a lease of key that no hold uses. Its next Lock
// takes that lease over or completes its release, so the key is as good as free.
func (s *Session) hasUnusedLease(key string) bool {
	return s.locals.state(key).lingers || s.leases.Releasing(key)
}

// probe calls the backend's Probe. The result is only a hint, so probe does not wait long for the
// answer.
func (s *Session) probe(ctx context.Context, keys []string) ([]backend.Stamp, error) {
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
	return s.stack.Probe(ctx, keys)
}
