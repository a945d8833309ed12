package mutex

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// Inspect says who has a lock and since when, until when its term lasts, and how many wait
// for it. It is for an operator in front of a job that is stuck, not for a decision about
// the lock: the answer may be outdated when it arrives.
//
// A holder that uses this package is described once it has had the lock for a second: by
// its host, its process and Options.Label. The error is errors.ErrUnsupported if the
// backend can't tell (backend.Inspector).
func (s *Session) Inspect(ctx context.Context, key string) (backend.Inspection, error) {
	if s.closed.Load() {
		return backend.Inspection{}, withKey("inspect", key, ErrClosed)
	}
	seen, err := backend.Inspect(ctx, s.backend, key)
	return seen, withKey("inspect", key, err)
}

const (
	describeAfter   = time.Second              // most holds are shorter, and cost nothing
	describeEvery   = backend.DescribedFor / 2 // so one call may fail
	describeTimeout = 5 * time.Second
)

// process is what a hold says of the process that has it.
var process = sync.OnceValue(func() backend.Holder {
	host, _ := os.Hostname()
	return backend.Holder{Host: host, PID: os.Getpid(), Process: filepath.Base(os.Args[0])}
})

// descriptionDue says whether it is time to tell the backend who has the lock. h.mu is held.
func (h *Hold) descriptionDue(now time.Duration) bool {
	due := h.describeAt > 0 && now >= h.describeAt
	if due {
		h.describeAt = 0 // until this call has returned
	}
	return due
}

// describe tells the backend who has the lock, for Inspect. Nobody waits for it, and if it
// fails, nothing but the description is lost.
func (h *Hold) describe() {
	if !h.s.startWork() {
		return
	}
	defer h.s.finishWork()
	ctx, cancel := context.WithTimeout(h.baseContext(), describeTimeout)
	defer cancel()
	ctx, release := h.Context(ctx) // an Unlock does not wait for this call, but ends it
	defer release()
	lease, by, ok := h.description()
	if !ok {
		return
	}
	if err := backend.Describe(ctx, h.s.backend, lease, by); errors.Is(err, errors.ErrUnsupported) {
		h.s.anonymous.Store(true)
		return
	}
	h.mu.Lock()
	defer h.unlockAndReport()
	now := h.s.clock.now()
	if valid := h.checkExpiry(now); h.state == held {
		h.describeAt = now.at + describeEvery
		h.schedule(h.nextTick(valid) - now.at)
	}
}

// description is what to tell, if the hold lasts.
func (h *Hold) description() (lease backend.Lease, by backend.Holder, ok bool) {
	h.mu.Lock()
	defer h.unlockAndReport()
	if h.state != held {
		return lease, by, false
	}
	h.described = true
	lease, by = h.term.lease, process()
	lease.Token = h.token
	by.Label, by.Since = h.s.opts.Label, time.Now().Add(h.since-h.s.clock.now().at)
	return lease, by, true
}
