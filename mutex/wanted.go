package mutex

import (
	"context"
	"errors"

	"github.com/distmutex/distmutex/backend"
)

// Wanted says whether somebody waits for the lock, here or in another process. It is for long
// jobs that can pause, such as an upload: between two parts they ask, and if it is true they
// unlock and lock again, by which they come after those who wait.
//
// It takes one request, unless a goroutine of this session waits. The answer is a hint: whoever
// waits may give up meanwhile. The error is errors.ErrUnsupported if the backend does not know who
// waits, and ErrLost or ErrNotLocked if the hold has ended.
func (h *Hold) Wanted(ctx context.Context) (bool, error) {
	if wanted, err := h.wantedInSession(); wanted || err != nil {
		return wanted, err
	}
	seen, err := h.s.Inspect(ctx, h.Key())
	if err == nil && seen.Waiting < 0 {
		err = &backend.Error{Op: "inspect", Key: h.Key(), Err: errors.ErrUnsupported}
	}
	return err == nil && seen.Waiting > 0, err
}

// wantedInSession says whether a goroutine waits at the gate of the hold.
func (h *Hold) wantedInSession() (bool, error) {
	h.mu.Lock()
	defer h.unlockAndReport()
	if err := h.lasting("inspect"); err != nil {
		return false, err
	}
	h.s.mu.Lock()
	defer h.s.mu.Unlock()
	return h.gate.first() != nil, nil
}
