package cas

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distmutex/distmutex/internal/inflight"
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
	if b.sweeps.begin(b.opts.Retain) {
		b.sweeps.running.Go(b.runSweep)
	}
}

func (b *Backend) canDelete() bool {
	_, singly := b.store.(Deleter)
	_, inBatches := b.store.(BatchDeleter)
	return singly || inBatches
}

// runSweep runs this client's share of a sweep, unless no sweep is due or another client is
// sweeping.
func (b *Backend) runSweep() {
	defer b.sweeps.busy.Store(false)
	ctx := b.sweeps.saving
	sh, err := b.claimShift(ctx)
	if repeated := b.sweeps.noteClaim(err, b.opts.Retain); repeated {
		return // the error was reported the first time
	}
	if sh != nil {
		err = sh.run(ctx)
	}
	if err != nil && ctx.Err() == nil && b.opts.Report != nil {
		b.opts.Report(b.newCall("sweep", controlKey).wrapError(ctx, err))
	}
}

// sweepSchedule lets a client run one sweep at a time, and none before it is due.
type sweepSchedule struct {
	running inflight.Counter
	busy    atomic.Bool // a sweep has begun and not ended

	// Close ends scanning first, and saving later, so that a sweep can still save its progress.
	scanning, saving         context.Context
	stopScanning, stopSaving context.CancelFunc

	mu  sync.Mutex
	due time.Time

	// failedClaims counts the sweeps in a row that could not read or write the control record.
	failedClaims int
}

func newSweepSchedule() *sweepSchedule {
	s := new(sweepSchedule)
	s.saving, s.stopSaving = context.WithCancel(context.Background())
	s.scanning, s.stopScanning = context.WithCancel(s.saving)
	return s
}

// begin reports whether a sweep is due. If so, the caller has to run it.
func (s *sweepSchedule) begin(interval time.Duration) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.busy.Load() || time.Now().Before(s.due) {
		return false
	}
	s.busy.Store(true)
	s.due = time.Now().Add(interval)
	return true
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
	s.running.Close()
	defer s.stopSaving()
	defer time.AfterFunc(sweepCloseTimeout-finalSaveTime, s.stopScanning).Stop()
	defer time.AfterFunc(sweepCloseTimeout, s.stopSaving).Stop()
	if s.running.Wait(ctx) > 0 {
		return ctx.Err()
	}
	return nil
}
