package cas

import (
	"context"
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
	if !time.Now().Before(*b.sweeps.due.Load()) && b.sweeps.busy.CompareAndSwap(false, true) {
		b.sweeps.delay(b.opts.Retain)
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
	if err == nil {
		b.sweeps.failedClaims = 0
	} else {
		// Double the wait each time, since access to the control record may be denied permanently.
		b.sweeps.delay(b.opts.Retain << min(b.sweeps.failedClaims, 7))
		b.sweeps.failedClaims++
	}
	if sh != nil {
		err = sh.run(ctx)
	}
	reportedBefore := b.sweeps.failedClaims > 1
	if err != nil && !reportedBefore && ctx.Err() == nil && b.opts.Report != nil {
		b.opts.Report(b.newCall("sweep", controlKey).wrapError(ctx, err))
	}
}

// sweepSchedule lets a client run one sweep at a time, and none before it is due.
type sweepSchedule struct {
	running inflight.Counter
	busy    atomic.Bool // a sweep has begun and not ended
	due     atomic.Pointer[time.Time]

	// Close ends scanning first, and saving later, so that a sweep can still save its progress.
	scanning, saving         context.Context
	stopScanning, stopSaving context.CancelFunc

	// failedClaims counts the sweeps in a row that could not read or write the control record.
	// Only the running sweep uses it.
	failedClaims int
}

func newSweepSchedule() *sweepSchedule {
	s := new(sweepSchedule)
	s.due.Store(new(time.Time))
	s.saving, s.stopSaving = context.WithCancel(context.Background())
	s.scanning, s.stopScanning = context.WithCancel(s.saving)
	return s
}

// delay notes that no sweep is due for d.
func (s *sweepSchedule) delay(d time.Duration) { s.due.Store(new(time.Now().Add(d))) }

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
