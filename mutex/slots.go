package mutex

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/jitter"
	"github.com/distmutex/distmutex/internal/parallel"
	"github.com/distmutex/distmutex/internal/sleep"
	"github.com/distmutex/distmutex/mutex/internal/acquire"
	"github.com/distmutex/distmutex/mutex/internal/fail"
)

const (
	// fewTries is the number of slots that a caller may try before it has to queue at the door. The door
	// admits one caller in several round trips, so with fewer tries slots stay idle beside a queue. With
	// more, newcomers leave so few free that the door gets slower still.
	fewTries = 8

	// lookAgainAfter is the interval at which a waiter looks for free slots that it is not queued for.
	lookAgainAfter = time.Second

	// maxQueues limits the slots for which a caller queues at once. It leaves a request for lookForLarger.
	maxQueues = maxBatch - 1

	// maxTries limits the tries of a TryAcquire that others get ahead of.
	maxTries = 5
)

// slotCall is the collector of one call of Semaphore.Acquire or TryAcquire.
//
// Only the caller that holds the door may wait for slots while it has others: two that did so at
// once could wait for each other for ever. Everybody else takes all its slots at once, or none.
type slotCall struct {
	*Semaphore
	weight int
	try    bool
	size   *sizeWatch

	g      *gathering
	next   int // the slot to look at next
	probes prober
	behind bool // the caller waits for the door, so its holder comes first
	raced  bool // a slot that a probe had shown to be free was refused

	mu        sync.Mutex // guards the rest during requests in parallel
	got       map[int]*Hold
	contended bool // a slot was seen to be held
}

func (c *slotCall) collect(ctx context.Context, g *gathering) ([]*Hold, error) {
	c.g, c.got, c.probes = g, make(map[int]*Hold), newProber(c.Semaphore, c.size)
	if c.weight <= c.n/2 { // callers that exclude each other all begin at slot 0, where one of them wins
		c.next = int(jitter.Of(acquire.NewOwner(), 0, time.Duration(c.n)))
	}
	var err error
	if c.try {
		err = c.tryAll(ctx)
	} else {
		err = c.waitForAll(ctx)
	}
	if err != nil {
		return nil, err
	}
	var parts []*Hold
	for _, i := range slices.Sorted(maps.Keys(c.got))[:c.weight] { // gather gives back any surplus
		parts = append(parts, c.got[i])
	}
	return parts, nil
}

func (c *slotCall) blockedBy(keys []string) bool {
	usable := c.n
	for _, key := range keys {
		if _, ok := c.slotNumber(key); ok {
			usable--
		}
	}
	return !c.try && usable < c.weight
}

func (c *slotCall) missing() int { return c.weight - len(c.got) }

// tryAll takes the slots if enough are free. Callers that try at the same time can share out the
// free slots, so that nobody has enough, or take those that a probe has shown while others become
// free. Neither proves that too few are free, so the caller tries again after a random pause.
func (c *slotCall) tryAll(ctx context.Context) error {
	for n := 1; ; n++ {
		begun, first := time.Now(), c.next
		c.raced = false
		if err := c.takeFree(ctx, c.n-c.weight, false); err != nil || c.missing() <= 0 {
			return err
		}
		if len(c.got) == 0 && !c.raced || n == maxTries {
			return ErrHeld
		}
		c.next = first
		c.giveBack(ctx)
		if !sleep.For(ctx, fail.SplitBackOff(time.Since(begun)).Pause(acquire.NewOwner(), n)) {
			return ctx.Err()
		}
	}
}

// waitForAll takes the slots, and waits for them if it has to.
func (c *slotCall) waitForAll(ctx context.Context) (err error) {
	if c.weight == 1 {
		if err := c.takeAsNewcomer(ctx); err != nil || c.missing() <= 0 {
			return err
		}
	}
	if err := c.waitAtDoor(ctx); err != nil || c.missing() <= 0 {
		return err
	}
	begun := time.Now()
	c.probes.stamps = make(map[int]backend.Stamp)
	parallel.Alongside(ctx, func(ctx context.Context) {
		for scan := c.weight < c.n; err == nil && c.missing() > 0; scan = true { // a writer queues for all at once
			if scan {
				err = c.takeFree(ctx, c.n, true)
			}
			switch waited := time.Since(begun); {
			case err != nil || c.missing() <= 0:
			case c.n-len(c.got) <= fewSlots || !c.probes.suffices(waited):
				err = c.await(ctx)
			case !sleep.For(ctx, c.probes.pause(waited)):
				err = fail.WithKey("lock", c.key, ctx.Err())
			}
		}
	}, c.lookForLarger)
	return err
}

// takeAsNewcomer tries for one slot before the caller queues. If a probe shows that nobody waits,
// any free slot will do. Otherwise the caller may only try a few, which it has chosen at random.
func (c *slotCall) takeAsNewcomer(ctx context.Context) error {
	if c.probes.state != probesOff && !c.size.crowded.Load() {
		if err := c.takeFree(ctx, 0, false); err != nil || c.missing() <= 0 {
			return err
		}
	}
	slots := c.nextSlots(min(c.n, probePage))
	free, queued, ok := c.probes.probe(ctx, slots)
	if !ok {
		return c.takeFree(ctx, fewTries-1, false)
	}
	c.contended = c.contended || len(free) == 0
	for j, i := range free[:min(len(free), fewTries)] {
		if queued && slices.Index(slots, i) >= fewTries {
			break
		}
		if err := c.lockAll(ctx, free[j:j+1], request{waits: acquire.ForServer}); err != nil || c.missing() <= 0 {
			return err
		}
	}
	return nil
}

// waitAtDoor returns when the caller holds the door, or has found all its slots meanwhile. Slots can
// be free while callers queue: the holder of the door may have a smaller n, and on a distant server
// the door admits callers more slowly than slots become free. So each waiter tries a few slots now
// and then, and one of the session tries all.
func (c *slotCall) waitAtDoor(ctx context.Context) (err error) {
	ctx, found := context.WithCancel(ctx)
	defer found()
	c.behind = true
	defer func() { c.behind = false }()
	parallel.Alongside(ctx, func(ctx context.Context) {
		_, err = c.g.lock(ctx, request{key: c.door(), opts: c.opts.auxiliary(c.opts.Label), unobserved: true})
	}, func(ctx context.Context) {
		for c.weight < c.n && sleep.For(ctx, lookAgainAfter) {
			refusals, thorough := fewTries/2-1, c.size.claimScan()
			if thorough {
				refusals = c.n
			}
			if c.takeFree(ctx, min(refusals, c.n-c.weight), thorough); c.missing() <= 0 {
				found()
				return
			}
			c.giveBack(ctx)
		}
	})
	if c.missing() <= 0 {
		return nil
	}
	return err
}

// takeFree tries one slot after the other, until the caller has enough, all were tried, or more
// than maxRefusals were held. It tries more at a time the more it has got. If hurry is set, it
// also does so after many refusals, and may then get a few too many.
//
// A try, and a caller that may look at many slots, probe from their first refusal on, or at once if
// the semaphore is crowded. They then begin anew, so that the probe shows all slots at one time.
func (c *slotCall) takeFree(ctx context.Context, maxRefusals int, hurry bool) error {
	mayProbe := c.probes.state != probesOff && (hurry || c.try && !c.probes.allLocal())
	probing := false
	var free []int // a probe has shown them, and they were not tried yet
	for left, refusals := c.n-len(c.got), 0; c.missing() > 0 && left > 0 && refusals <= maxRefusals; {
		if mayProbe && !probing && (refusals > 0 || c.size.crowded.Load()) {
			probing, left, refusals = true, c.n-len(c.got), 0
		}
		if mayProbe && probing && len(free) == 0 {
			var held int
			free, held, mayProbe = c.probeNext(ctx, min(left, probePage))
			left, refusals = left-held, refusals+held
			continue
		}
		batch := min(c.missing(), 1+len(c.got))
		if hurry && refusals >= 8 && len(free) == 0 {
			batch += refusals / 2
		}
		batch = min(batch, left, maxQueues)
		slots := free[:min(batch, len(free))]
		if free = free[len(slots):]; len(slots) == 0 {
			slots = c.nextSlots(batch)
		}
		before := len(c.got)
		if err := c.lockAll(ctx, slots, request{waits: unlessTry(c.try, acquire.ForServer)}); err != nil {
			return err
		}
		refused := len(slots) - (len(c.got) - before)
		left, refusals = left-len(slots), refusals+refused
		c.raced = c.raced || mayProbe && probing && refused > 0
	}
	return nil
}

// probeNext probes the next count slots. It returns those that look free, and how many are held. If
// the probe fails, the same slots are still the next ones.
func (c *slotCall) probeNext(ctx context.Context, count int) (free []int, held int, ok bool) {
	first := c.next
	if free, _, ok = c.probes.probe(ctx, c.nextSlots(count)); !ok {
		c.next = first
		return nil, 0, false
	}
	c.contended = c.contended || len(free) == 0
	if c.behind && len(free) > 0 {
		sleep.For(ctx, c.probes.longestPause()*3/2) // the holder of the door may not have seen them yet
	}
	return free, count - len(free), true
}

// await queues for the missing slots, and returns when the caller has enough. If there are more than
// maxQueues, it queues only for that many, and returns after a while.
func (c *slotCall) await(ctx context.Context) error {
	others := c.n - len(c.got)
	waiting, cancel := context.WithCancel(ctx)
	defer cancel()
	if others > maxQueues {
		defer time.AfterFunc(lookAgainAfter, cancel).Stop()
	}
	err := c.lockAll(waiting, c.nextSlots(min(others, maxQueues)), request{})
	if ctx.Err() == nil && errors.Is(err, context.Canceled) {
		return nil
	}
	return err
}

// nextSlots returns the next count slots that the caller does not have.
func (c *slotCall) nextSlots(count int) []int {
	slots := make([]int, 0, count)
	for ; len(slots) < count; c.next = (c.next + 1) % c.n {
		if c.got[c.next] == nil {
			slots = append(slots, c.next)
		}
	}
	return slots
}

// lockAll makes the request for each of the slots at the same time. It stops when the caller has
// enough, or at the first error. That a try is refused is no error.
func (c *slotCall) lockAll(ctx context.Context, slots []int, r request) (failure error) {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	r.opts, r.unobserved = c.opts, true
	lock := func(ctx context.Context, i int, via acquire.Route) {
		r := r
		r.key, r.via = c.slot(slots[i]), via
		h, err := c.g.lock(ctx, r)
		c.mu.Lock()
		defer c.mu.Unlock()
		c.contended = c.contended || errors.Is(err, ErrHeld)
		switch {
		case err == nil:
			c.got[slots[i]] = h
		case r.try() && errors.Is(err, ErrHeld) && ctx.Err() == nil:
		case r.waits == acquire.ForServer && errors.Is(err, errBehindOutage) && ctx.Err() == nil: // the caller queues later
		case failure == nil, errors.Is(failure, ctx.Err()) && errors.Is(err, backend.ErrUnavailable):
			failure = err
		}
		if failure != nil || c.missing() <= 0 && !r.try() { // tries end soon, and cancelling one costs a release
			stop()
		}
	}
	if r.try() {
		c.s.inBatch(ctx, len(slots), lock)
	} else {
		parallel.Each(ctx, len(slots), func(ctx context.Context, i int) { lock(ctx, i, nil) })
	}
	if c.missing() <= 0 {
		return nil
	}
	return failure
}

// giveBack releases the slots that the caller has so far.
func (c *slotCall) giveBack(ctx context.Context) {
	holds := slices.SortedFunc(maps.Values(c.got), byKey)
	clear(c.got)
	c.g.giveBack(ctx, holds...)
}

// lookForLarger checks, after a while, whether the slot after the last one is in use. That also
// finds clients that do not announce their n. The slot is free if all use the same n, since only the
// holder of the door looks.
func (c *slotCall) lookForLarger(ctx context.Context) {
	if !sleep.For(ctx, lookAgainAfter) {
		return
	}
	h, err := c.g.lock(ctx, request{key: c.slot(c.n), opts: c.opts.auxiliary(c.opts.Label), waits: acquire.ForNothing, unobserved: true})
	switch {
	case err == nil:
		c.g.giveBack(ctx, h)
	case errors.Is(err, ErrHeld) && ctx.Err() == nil:
		c.size.report(c.n + 1)
	}
}

// callerError adds to the error of a call whose context has ended that it was waiting for holders.
func (c *slotCall) callerError(ctx context.Context, err error) error {
	if ctx.Err() == nil || !c.contended || errors.Is(err, ErrHeld) || errors.Is(err, backend.ErrUnavailable) {
		return err
	}
	return &backend.Error{Op: "lock", Key: c.key, Err: oneLine([]error{err, ErrHeld})}
}
