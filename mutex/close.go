package mutex

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/distmutex/distmutex/internal/lazy"
)

// Close ends the session. Whoever waits for a lock gets ErrClosed; every hold
// is lost, with the reason Closed, and released. Close waits for that, and for
// the releases still to be done for earlier calls, until the later of ctx's end
// and one second, but for no more than Options.TTL and that second: by then
// every term has ended.
//
// It returns nil if nothing was left undone, and the unknown outcomes
// otherwise: those keys stay locked until their term ends. So do, by design,
// keys that Options.MinHold keeps. It can be called again.
func (s *Session) Close(ctx context.Context) error {
	bound, cancel := withGrace(ctx, time.Now(), s.opts.TTL+grace)
	defer cancel()

	s.mu.Lock()
	s.closed.Store(true)
	left := maps.Clone(s.unsure)
	maps.Copy(left, s.kept)
	var calls []*lazy.Context
	for _, g := range s.gates {
		g.wakeAll()
		if g.backendCtx != nil {
			calls = append(calls, g.backendCtx)
		}
		if h := cmp.Or(g.holder, s.takeKept(g)); h != nil {
			left[h] = struct{}{}
		}
	}
	s.mu.Unlock()
	for _, c := range calls {
		c.Cancel(ErrClosed)
	}

	err := errors.Join(s.closeAll(ctx, bound, left), s.waitIdle(ctx, bound))
	s.stop()
	return err
}

// closeAll closes the holds, many at a time.
func (s *Session) closeAll(ctx, bound context.Context, held map[*Hold]struct{}) error {
	errs := make([]error, len(held))
	var g errgroup.Group
	g.SetLimit(maxCalls)
	for i, h := range slices.Collect(maps.Keys(held)) {
		g.Go(func() error {
			errs[i] = h.close(ctx, bound)
			return nil
		})
	}
	g.Wait()
	return errors.Join(errs...)
}

// close ends the hold because its session ends, and releases the lease, unless
// it is kept by MinHold.
func (h *Hold) close(ctx, bound context.Context) error {
	h.loseByClose()
	h.mu.Lock()
	defer h.unlockAndReport()
	if h.leaseState == done || h.leaseState == inBackground || h.leaseState == exported {
		return nil
	}
	if h.s.clock.now().at < h.minHoldEnd() {
		return h.closeKept(ctx, bound)
	}
	if err := h.beginCall(bound); err != nil {
		return unanswered("unlock", h.Key(), ctx, err)
	}
	defer h.endCall()
	if h.leaseState == done {
		return nil
	}
	err := h.call(ctx, bound, OpUnlock, h.sendRelease, h.term.lease)
	if err != nil && !errors.Is(err, ErrLost) {
		return err
	}
	h.leaseState = done
	if h.state == unlocked {
		h.s.forget(h)
	}
	return nil
}

// loseByClose ends the hold, so that its holder and the observer learn of it before the release.
func (h *Hold) loseByClose() {
	h.mu.Lock()
	defer h.unlockAndReport()
	now := h.s.clock.now()
	h.checkExpiry(now)
	h.lose(now.at, Closed, nil)
}

// waitIdle returns when no work is under way, or bound ends.
func (s *Session) waitIdle(ctx, bound context.Context) error {
	s.mu.Lock()
	work := s.work
	if work > 0 && s.idle == nil {
		s.idle = make(chan struct{})
	}
	idle := s.idle
	s.mu.Unlock()
	if work == 0 {
		return nil
	}
	select {
	case <-idle:
		return nil
	case <-bound.Done():
		return fmt.Errorf("close session: %d calls under way: %w", work, cmp.Or(ctx.Err(), errUnknown))
	}
}

// startWork makes Close wait for a call of finishWork. It returns false if the session is closed.
func (s *Session) startWork() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed.Load() {
		return false
	}
	s.work++
	return true
}

func (s *Session) finishWork() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.work--; s.work == 0 && s.idle != nil {
		close(s.idle)
		s.idle = nil
	}
}
