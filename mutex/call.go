package mutex

import (
	"context"
	"errors"

	"github.com/distmutex/distmutex/backend"
)

// beginCall waits until no other call of the backend is in progress for this hold, so that a
// release never overtakes a renewal. h.mu is held, and unlocked meanwhile.
func (h *Hold) beginCall(ctx context.Context) error {
	for h.calling {
		if h.returned == nil {
			h.returned = make(chan struct{})
		}
		returned := h.returned
		h.mu.Unlock()
		select {
		case <-returned:
		case <-ctx.Done():
		}
		h.mu.Lock()
		if h.calling && ctx.Err() != nil {
			return ctx.Err()
		}
	}
	h.calling = true
	return nil
}

// endCall lets the next call begin.
func (h *Hold) endCall() {
	h.calling = false
	if h.returned != nil {
		close(h.returned)
		h.returned = nil
	}
}

// call calls the backend without mu, for as long as bound lasts; ctx is the caller's.
func (h *Hold) call(ctx, bound context.Context, op Op, verb func(context.Context, backend.Lease) error, l backend.Lease) (err error) {
	h.mu.Unlock()
	defer h.mu.Lock()
	octx, end := h.s.observe(bound, h.event(op))
	defer func() { end(err) }()
	err = errUnknown // if the backend panics
	err = verb(octx, l)
	if err == nil || errors.Is(err, ErrLost) || bound.Err() == nil {
		err = withKey(string(op), l.Key, hideContextError(err))
	} else {
		err = unanswered(string(op), l.Key, ctx, err)
	}
	return err
}
