package mutex

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/distmutex/distmutex/internal/lazy"
	"github.com/distmutex/distmutex/internal/parallel"
)

// Close ends the session. Callers that wait for a lock get ErrClosed. Every hold is lost, with the
// reason Closed, and released. Close waits for that, and for the releases that earlier calls have
// left, until ctx has ended and one second has passed. It waits no longer than the longest TTL and
// that second, since every term has ended by then.
//
// It returns nil if nothing was left undone, and otherwise the unknown outcomes: those keys stay
// locked until their term ends. A key that MinHold keeps stays locked for the rest of MinHold, or for
// the backend's largest term if the backend can't park. Close can be called again.
func (s *Session) Close(ctx context.Context) error {
	defer s.stopBackground()
	begun := time.Now()

	s.mu.Lock()
	s.closed.Store(true)
	var calls []*lazy.Context
	for _, g := range s.gates {
		g.wakeAll()
		if g.backendCtx != nil {
			calls = append(calls, g.backendCtx)
		}
		s.takeIdle(g)
	}
	s.mu.Unlock()
	s.keepersMu.Lock()
	keepers, longestTTL := slices.Collect(maps.Keys(s.keepers)), s.longestTTL
	s.keepersMu.Unlock()
	s.beginClosing()
	for _, c := range calls {
		c.Cancel(ErrClosed)
	}

	bound, cancel := withGrace(ctx, begun, begun.Add(longestTTL+grace))
	defer cancel()
	errs := make([]error, len(keepers))
	parallel.Each(bound, len(keepers), func(bound context.Context, i int) { errs[i] = keepers[i].close(ctx, bound) })
	return summarize([]error{summarize(errs), s.waitIdle(ctx, bound)})
}

// track makes a keeper known to Close.
func (s *Session) track(k *keeper) {
	s.keepersMu.Lock()
	defer s.keepersMu.Unlock()
	s.keepers[k] = struct{}{}
	s.longestTTL = max(s.longestTTL, k.opts.TTL)
	k.afterClose = s.closed.Load()
}

func (s *Session) untrack(k *keeper) {
	s.keepersMu.Lock()
	defer s.keepersMu.Unlock()
	delete(s.keepers, k)
}

// waitIdle returns when no work is in progress, or when bound ends.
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
func (s *Session) startWork() bool { return s.startWorkIf(false) }

// startWorkIf is startWork, but also succeeds in a closed session if evenIfClosed is set.
func (s *Session) startWorkIf(evenIfClosed bool) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed.Load() && !evenIfClosed {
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
