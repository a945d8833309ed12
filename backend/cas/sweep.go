package cas

import (
	"context"
	"sync"
	"time"
)

// This file decides when a client sweeps. doc/dev/parts/sweep.md has the design.

// sweepCloseTimeout is the time for which Close lets a sweep go on.
const sweepCloseTimeout = time.Second

// startSweep removes unused records in the background, if a sweep is due. It is called after every
// write, not only when a key is new, so that the records left by a burst of keys are removed even
// if no new key follows.
func (b *Backend) startSweep() {
	if b.opts.Retain < 0 || !b.canScan() || !b.canDelete() {
		return
	}
	if r := b.sweeps.begin(b.opts.Retain); r != nil {
		go b.runSweep(r)
	}
}

func (b *Backend) canDelete() bool {
	_, singly := b.store.(Deleter)
	_, inBatches := b.store.(BatchDeleter)
	return singly || inBatches
}

// runSweep runs this client's share of a sweep, unless no sweep is due or another client is
// sweeping.
func (b *Backend) runSweep(r *runningSweep) {
	defer close(r.done)
	defer r.cancel()
	sh, err := b.claimShift(r.ctx)
	if repeated := b.sweeps.noteClaim(err, b.opts.Retain); repeated {
		return // the error was reported the first time
	}
	if sh != nil {
		err = sh.run(r.ctx, r.closing)
	}
	if err != nil && r.ctx.Err() == nil && b.opts.Report != nil {
		b.opts.Report(b.newCall("sweep", controlKey).wrapError(r.ctx, err))
	}
}

// runningSweep connects the goroutine of a sweep with Close.
type runningSweep struct {
	ctx     context.Context
	cancel  context.CancelFunc
	closing chan time.Time // receives the time at which Close will cancel
	done    chan struct{}
}

func (r *runningSweep) ended() bool {
	select {
	case <-r.done:
		return true
	default:
		return false
	}
}

// sweepSchedule lets a client run one sweep at a time, and none before it is due.
type sweepSchedule struct {
	mu     sync.Mutex
	closed bool
	due    time.Time

	// failedClaims counts the sweeps in a row that could not read or write the control record.
	failedClaims int

	last *runningSweep // nil before the first sweep
}

// begin returns a sweep that the caller has to run, or nil if none is due.
func (s *sweepSchedule) begin(interval time.Duration) *runningSweep {
	s.mu.Lock()
	defer s.mu.Unlock()
	running := s.last != nil && !s.last.ended()
	if s.closed || running || time.Now().Before(s.due) {
		return nil
	}
	s.due = time.Now().Add(interval)
	ctx, cancel := context.WithCancel(context.Background())
	s.last = &runningSweep{ctx: ctx, cancel: cancel, closing: make(chan time.Time, 1), done: make(chan struct{})}
	return s.last
}

// delay notes that no sweep is due for d.
func (s *sweepSchedule) delay(d time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.due = time.Now().Add(d)
}

// noteClaim records the result of an attempt to become the sweeping client. Each consecutive
// failure doubles the wait before the next attempt, since access to the control record may be
// denied permanently. noteClaim returns true if both this attempt and the previous one failed.
func (s *sweepSchedule) noteClaim(err error, interval time.Duration) (repeated bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err == nil {
		s.failedClaims = 0
		return false
	}
	s.due = time.Now().Add(interval << min(s.failedClaims, 7))
	s.failedClaims++
	return s.failedClaims > 1
}

// close stops a running sweep within sweepCloseTimeout, and prevents further ones.
func (s *sweepSchedule) close(ctx context.Context) error {
	s.mu.Lock()
	r := s.last
	first := !s.closed
	s.closed = true
	s.mu.Unlock()
	if r == nil {
		return nil
	}

	if first {
		r.closing <- time.Now().Add(sweepCloseTimeout)
	}
	defer r.cancel()
	timer := time.AfterFunc(sweepCloseTimeout, r.cancel)
	defer timer.Stop()
	select {
	case <-r.done:
	case <-ctx.Done():
	}
	if r.ended() { // report success even if ctx has ended too
		return nil
	}
	return ctx.Err()
}
