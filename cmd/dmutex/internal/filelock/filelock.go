// Package filelock is a backend that uses the operating system's locks on the files of a folder. A
// lock ends with its process at the latest.
//
// So it can neither park nor transfer a lock. A note in the file would not do: released versions of
// dmutex take every file that is not locked.
package filelock

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// Backend keeps locks in a folder. Its methods may be called at the same time.
type Backend struct {
	dir  string
	mu   sync.Mutex
	held map[string]*hold // by key
}

// hold is a file that this process has locked.
type hold struct {
	*record
	owner string
	state
	timer *time.Timer // unlocks the file at the end of the term
}

// Open returns the backend of a folder, which it creates for this user alone if it is missing.
func Open(dir string) (*Backend, error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	return In(dir), nil
}

// In returns the backend of a folder, and does not create that.
func In(dir string) *Backend { return &Backend{dir: dir, held: make(map[string]*hold)} }

// path returns the file of a key. The file stays when the lock is free: if it were deleted, two
// processes could lock different files of the same name.
func (b *Backend) path(key string) string {
	return filepath.Join(b.dir, fmt.Sprintf("%x.lock", sha256.Sum256([]byte(key))))
}

// verb runs one verb for a lease. The hold is nil if this process has not locked the key.
func (b *Backend) verb(ctx context.Context, op string, l backend.Lease, f func(h *hold) error) error {
	if err := l.Validate(); err != nil {
		return err
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	h, err := b.held[l.Key], ctx.Err()
	if h != nil && (!time.Now().Before(h.ends) || h.gone()) {
		b.free(l.Key, h)
		h = nil
	}
	if err == nil {
		err = f(h)
	}
	if err != nil {
		return &backend.Error{Op: op, Key: l.Key, Err: err}
	}
	return nil
}

// free unlocks the file of a hold.
func (b *Backend) free(key string, h *hold) {
	h.timer.Stop()
	h.Close()
	delete(b.held, key)
}

// Acquire locks the file of a key, unless another process has done so.
func (b *Backend) Acquire(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	err := b.verb(ctx, "acquire", want, func(h *hold) error {
		if h != nil && h.owner != want.Owner {
			return backend.ErrHeld
		}
		if h == nil {
			r, err := lock(b.path(want.Key))
			if err != nil {
				return err
			}
			h = &hold{record: r, owner: want.Owner}
			if h.token, err = r.next(); err != nil {
				r.Close()
				return err
			}
			b.held[want.Key] = h
			h.timer = time.AfterFunc(want.TTL, func() { b.expire(want.Key, h) })
		}
		want.Token = max(want.Token, h.token)
		return h.extend(want, h.ends)
	})
	return want, err
}

// Renew starts the term of a lease anew.
func (b *Backend) Renew(ctx context.Context, held backend.Lease) error {
	return b.verb(ctx, "renew", held, func(h *hold) error {
		if h == nil || h.owner != held.Owner {
			return backend.ErrLost
		}
		return h.extend(held, time.Time{})
	})
}

// extend starts the term of l, which ends no sooner than least. It raises the token to that of l.
func (h *hold) extend(l backend.Lease, least time.Time) error {
	now, to := time.Now(), state{max(l.Token, h.token), least}
	if end := now.Add(l.TTL); end.After(to.ends) {
		to.ends = end
	}
	if err := h.write(to); err != nil {
		return err
	}
	h.state = to
	h.timer.Reset(to.ends.Sub(now))
	return nil
}

// expire unlocks the file when the term is over.
func (b *Backend) expire(key string, h *hold) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.held[key] == h && !time.Now().Before(h.ends) {
		b.free(key, h)
	}
}

// Release unlocks the file.
func (b *Backend) Release(ctx context.Context, held backend.Lease) error {
	return b.verb(ctx, "release", held, func(h *hold) error {
		switch {
		case h != nil && h.owner == held.Owner:
			b.free(held.Key, h)
			return nil
		case held.Token == 0: // nothing was granted
			return nil
		case h != nil || held.Ended(time.Now()):
			return backend.ErrLost
		}
		r, err := lock(b.path(held.Key)) // only to see whether another has it
		if errors.Is(err, backend.ErrHeld) {
			return backend.ErrLost
		} else if err != nil {
			return err
		}
		return r.Close()
	})
}

// Close unlocks all files.
func (b *Backend) Close(context.Context) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	for key, h := range b.held {
		b.free(key, h)
	}
	return nil
}
