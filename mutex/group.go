package mutex

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/sleep"
	"github.com/distmutex/distmutex/mutex/internal/acquire"
	"github.com/distmutex/distmutex/mutex/internal/fail"
	"github.com/distmutex/distmutex/mutex/internal/lease"
)

// Group is several keys of a Session that are locked together, or not at all. Its methods may be
// called concurrently.
type Group struct {
	s    *Session
	keys []string // sorted, each once
	opts *settings
	err  error // what is wrong with the keys
}

// All returns the lock of several keys, such as both accounts of a transfer. Their order does not
// matter, and a key that is named twice is locked once. If there are none or more than MaxLocks,
// or a key is not valid, Hold returns a *backend.InvalidError.
//
// Two groups that share keys don't block each other for ever, since every program waits for keys in
// the order of their bytes. That is true of groups only. Locking one key after the other by hand,
// or a group while holding another lock, can end in a deadlock.
//
// If the backend offers batches (backend.Batcher), a group tries up to 256 keys in one request. If
// one is held, it gives back those after it before it waits.
func (s *Session) All(keys ...string) *Group {
	g := &Group{s: s, opts: s.opts}
	if len(keys) == 0 {
		g.err = invalid("Keys", "is an empty list")
		return g
	}
	distinct := make(map[string]struct{}, min(len(keys), MaxLocks))
	for _, key := range keys {
		if g.err = backend.ValidateKey(key); g.err != nil {
			return g
		}
		if distinct[key] = struct{}{}; len(distinct) > MaxLocks {
			g.err = invalid("Keys", "has more than %d keys", MaxLocks)
			return g
		}
	}
	g.keys = slices.Sorted(maps.Keys(distinct))
	return g
}

// With returns the same group with options of its own, as Leased.With does.
func (g *Group) With(o LockOptions) *Group { return &Group{g.s, g.keys, g.opts.with(o), g.err} }

// Hold waits until all keys are locked, as Leased.Hold waits for one. While it waits for the next
// key, it keeps those before it. If one of them is lost meanwhile, it gives back all and starts
// again. After an error nothing is locked.
func (g *Group) Hold(ctx context.Context) (*Holds, error) { return g.hold(ctx, false) }

// TryHold locks all keys, or returns ErrHeld at once if another holds one of them. It locks the
// first key before it asks for the others, so one of several callers that try the same free keys
// gets them all.
func (g *Group) TryHold(ctx context.Context) (*Holds, error) { return g.hold(ctx, true) }

// Do calls f while all keys are locked, as Leased.Do does for one. The holds have the token of
// each key.
func (g *Group) Do(ctx context.Context, f func(ctx context.Context, hs *Holds) error) error {
	hs, err := g.Hold(ctx)
	if err != nil {
		return err
	}
	return runAndUnlock(ctx, hs, func(ctx context.Context) error { return f(ctx, hs) })
}

func (g *Group) hold(ctx context.Context, try bool) (*Holds, error) {
	if err := cmp.Or(g.err, g.opts.err); err != nil {
		return nil, err
	}
	for h := range enclosing(ctx) {
		if h.s == g.s && g.has(h.Key()) {
			return nil, fail.WithKey("lock", h.Key(), errNested)
		}
	}
	return g.s.gather(ctx, g.keys[0], &groupCall{Group: g, try: try})
}

func (g *Group) has(key string) bool {
	_, ok := slices.BinarySearch(g.keys, key)
	return ok
}

// groupCall is the collector of one call of Hold or TryHold.
type groupCall struct {
	*Group
	try bool

	g       *gathering
	parts   []*Hold // of the first keys; a batch adds several
	size    int     // the most keys of the next request
	singly  bool    // a batch took longer than the term, so no more are sent
	failure error   // why the key after parts can't be locked, if a batch has shown that
}

// collect locks the keys in order. The observer sees an OpLock for each, and a batch is a part of
// that of its first key.
func (c *groupCall) collect(ctx context.Context, g *gathering) ([]*Hold, error) {
	c.g, c.parts, c.size, c.failure = g, nil, maxBatch, nil
	if c.try {
		c.size = 1
	}
	for i, key := range c.keys {
		e := Event{Op: OpLock, Key: key, Try: c.try, Batched: i < len(c.parts) || c.failure != nil}
		_, err := observeLock(ctx, c.s, e, func(ctx context.Context) (*Hold, error) {
			for len(c.parts) <= i && c.failure == nil {
				c.lockMore(ctx)
			}
			if len(c.parts) <= i {
				return nil, c.failure
			}
			return c.parts[i], nil
		})
		if err != nil {
			return nil, err
		}
	}
	return c.parts, nil
}

// lockMore tries a batch of the next keys, or else waits for the next one. After a refusal the
// batches start small again, so that few keys are locked only to be given back.
func (c *groupCall) lockMore(ctx context.Context) {
	rest := c.keys[len(c.parts):]
	var keys []string
	if !c.singly && c.s.stack.CanBatch() {
		for len(keys) < min(c.size, len(rest)) && !c.s.gates.state(rest[len(keys)]).inUse {
			keys = rest[:len(keys)+1]
		}
	}
	if c.size = min(2*c.size, maxBatch); c.try {
		c.size = maxBatch
	}
	if len(keys) < 2 {
		var h *Hold
		if h, c.failure = c.g.lock(ctx, request{key: rest[0], opts: c.opts, waits: unlessTry(c.try, acquire.ForHolder), unobserved: true}); h != nil {
			c.parts = append(c.parts, h)
		}
		return
	}
	holds, err := c.tryInOrder(ctx, keys)
	if c.parts = append(c.parts, holds...); len(holds) < len(keys) {
		c.size = 1
	}
	switch refused := errors.Is(err, ErrHeld) || errors.Is(err, errBehindOutage); {
	case errors.Is(err, fail.ErrLate):
		// A single key may be in time: package fencing, for one, draws a token for each key of a batch.
		// The late grants are being released, and would refuse a try.
		c.singly = true
		sleep.For(ctx, backend.Drift(c.opts.TTL)+lease.LossMargin)
	case c.try || !refused:
		c.failure = err
	case ctx.Err() != nil:
		c.failure = withContextError(ctx, err)
	}
}

var errOutOfOrder = errors.New("an earlier key of the group is not locked")

// tryInOrder tries the keys in one batch. It returns the holds of those before the first key that it
// did not get, and the error of that key if it has failed by itself.
//
// As soon as a key is refused or has to wait for its server, all later keys are given back. Another
// group may have that key and wait for a later one, and the two would wait for each other for ever.
func (c *groupCall) tryInOrder(ctx context.Context, keys []string) ([]*Hold, error) {
	type part struct {
		ctx     context.Context
		giveUp  context.CancelCauseFunc
		inOrder chan struct{} // closed when this key and all before it are locked
		hold    *Hold
		err     error
	}
	all, cancel := context.WithCancel(ctx)
	defer cancel()
	parts := make([]part, len(keys))
	for i := range parts {
		parts[i].ctx, parts[i].giveUp = context.WithCancelCause(all)
		parts[i].inOrder = make(chan struct{})
	}
	c.s.inBatch(ctx, len(keys), func(batchCtx context.Context, i int, via acquire.Route) {
		p := &parts[i]
		defer context.AfterFunc(batchCtx, func() {
			if ctx.Err() == nil { // a call has panicked
				cancel()
			}
		})()
		giveUpLater := func(err error) {
			for j := i + 1; err != nil && j < len(parts); j++ {
				parts[j].giveUp(errOutOfOrder)
			}
		}
		r := request{key: keys[i], opts: c.opts, waits: unlessTry(c.try, acquire.ForServer), unobserved: true, via: via, onAttempt: giveUpLater}
		if !c.try { // a TryHold keeps the later keys: it would try them again, and their releases would still be under way
			r.onRetry = giveUpLater
		}
		h, err := c.g.lock(p.ctx, r)
		if err != nil {
			if context.Cause(p.ctx) != errOutOfOrder {
				p.err = err
				giveUpLater(err)
			}
			return
		}
		if i > 0 {
			select {
			case <-parts[i-1].inOrder:
			case <-p.ctx.Done():
			}
			if p.ctx.Err() != nil { // whichever case was chosen, so that a simulation can replay a run
				c.g.giveBack(ctx, h)
				return
			}
		}
		p.hold = h
		close(p.inOrder)
	})
	var holds []*Hold
	for _, p := range parts {
		if p.hold == nil {
			return holds, p.err
		}
		holds = append(holds, p.hold)
	}
	return holds, nil
}

func (c *groupCall) blockedBy(keys []string) bool { return !c.try && slices.ContainsFunc(keys, c.has) }
