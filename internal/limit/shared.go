package limit

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
)

// SharedSlot lets the concurrent requests of one batch count as one Ordinary request. It has a slot
// for as long as any of them is in flight.
type SharedSlot struct {
	limiter  *Limiter
	answered atomic.Bool // the limiter was told of an answer

	turn    chan struct{} // full while one request gets the slot for all; it guards overdue
	overdue error         // set if the batch has waited too long for a slot

	mu    sync.Mutex
	users int  // the requests that wait or are in flight
	slot  Slot // zero if the batch has no slot
}

// Share returns a SharedSlot for a new batch.
func (l *Limiter) Share() *SharedSlot {
	return &SharedSlot{limiter: l, turn: make(chan struct{}, 1)}
}

// Enter is Limiter.Enter for a request of the batch.
func (s *SharedSlot) Enter(ctx context.Context) (Slot, error) {
	s.mu.Lock()
	s.users++
	s.mu.Unlock()
	if err := s.awaitSlot(ctx); err != nil {
		s.leave()
		return Slot{}, err
	}
	return Slot{shared: s}, nil
}

func (s *SharedSlot) awaitSlot(ctx context.Context) error {
	if s.current() != (Slot{}) {
		return nil
	}
	select {
	case s.turn <- struct{}{}:
		defer func() { <-s.turn }()
	case <-ctx.Done():
		return fmt.Errorf("%w: %w", s.limiter.Refusal(), ctx.Err())
	}
	if s.overdue != nil || s.current() != (Slot{}) {
		return s.overdue
	}
	slot, err := s.limiter.Enter(ctx, Ordinary)
	if ctx.Err() == nil {
		s.overdue = err // otherwise each request in turn would wait for as long
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.slot = slot
	return err
}

func (s *SharedSlot) current() Slot {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.slot
}

// noteAnswer passes on only the batch's first answer, since each answer widens the window by a slot.
func (s *SharedSlot) noteAnswer() {
	if !s.answered.Swap(true) {
		s.current().Answered()
	}
}

func (s *SharedSlot) leave() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.users--; s.users == 0 {
		s.slot.Leave()
		s.slot = Slot{}
	}
}
