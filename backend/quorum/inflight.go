package quorum

import (
	"errors"
	"sync"
	"time"
)

// ErrClosed is the answer to a verb that begins after Close.
var ErrClosed = errors.New("the quorum is closed")

// inFlight counts the calls and the requests to nodes under way, so that Close can wait for them.
type inFlight struct {
	mu       sync.Mutex
	n        int
	closedAt time.Time     // when close was called; zero: it was not
	idle     chan struct{} // closed when n is zero after that
}

// begin counts in a call, or what a timer does. After close it refuses.
func (f *inFlight) begin() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.closedAt.IsZero() {
		return ErrClosed
	}
	f.n++
	return nil
}

// beginRelease is begin for a release. What was under way at close may still be granted,
// and has to be given back: so it refuses only when that has ended, after grace at most.
func (f *inFlight) beginRelease(grace time.Duration) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.closedAt.IsZero() && (f.n == 0 || time.Since(f.closedAt) > grace) {
		return ErrClosed
	}
	f.n++
	return nil
}

// fork counts in what a caller that is itself counted leaves behind.
func (f *inFlight) fork() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.n++
}

func (f *inFlight) end() {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.n--; f.n == 0 && !f.closedAt.IsZero() {
		close(f.idle)
	}
}

// close refuses what begins from now on. The channel is closed when nothing is under way.
func (f *inFlight) close() <-chan struct{} {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.closedAt.IsZero() {
		f.closedAt, f.idle = time.Now(), make(chan struct{})
		if f.n == 0 {
			close(f.idle)
		}
	}
	return f.idle
}
