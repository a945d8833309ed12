package cas

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// This file decides when a client sweeps. doc/dev/sweep.md has the design.

// closeGrace is how long Close lets a sweep go on.
const closeGrace = time.Second

// sweeper is the state of a Backend's sweeps.
type sweeper struct {
	late lateCreates

	mu        sync.Mutex
	closed    bool
	nextSweep time.Time
	refusals  int           // sweeps in a row that could not read or write the control record
	sweeping  *runningSweep // the last one; nil before the first
}

type runningSweep struct {
	cancel  context.CancelFunc
	closing chan time.Time // receives the time at which Close will cancel
	done    chan struct{}
}

// startSweep removes unused records in the background, if that is due. It is called after each
// write, since the records of a burst of keys must go even if no new key follows.
func (b *Backend) startSweep() {
	_, deletes := b.store.(Deleter)
	_, batches := b.store.(BatchDeleter)
	if !b.scans() || !deletes && !batches || b.opts.Retain < 0 {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.closed || time.Now().Before(b.nextSweep) || b.sweeping != nil && !b.sweeping.ended() {
		return
	}
	ctx, cancel := context.WithCancel(context.Background())
	r := &runningSweep{cancel, make(chan time.Time, 1), make(chan struct{})}
	b.nextSweep, b.sweeping = time.Now().Add(b.opts.Retain), r
	go func() {
		defer close(r.done)
		defer cancel()
		sh, err := b.claimShift(ctx)
		if b.backOffSweeps(err) {
			return
		}
		if sh != nil {
			err = sh.run(ctx, r.closing)
		}
		if err != nil && ctx.Err() == nil && b.opts.Report != nil {
			b.opts.Report(b.call("sweep", controlKey).fail(ctx, err))
		}
	}()
}

func (r *runningSweep) ended() bool {
	select {
	case <-r.done:
		return true
	default:
		return false
	}
}

// delaySweep notes that no sweep is due for d.
func (b *Backend) delaySweep(d time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.nextSweep = time.Now().Add(d)
}

// backOffSweeps doubles the pause after each failure to claim a shift, since the control record may
// be forbidden for good. It reports whether err only repeats the last failure.
func (b *Backend) backOffSweeps(err error) (repeated bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if err == nil {
		b.refusals = 0
		return false
	}
	b.nextSweep = time.Now().Add(b.opts.Retain << min(b.refusals, 7))
	b.refusals++
	return b.refusals > 1
}

// Close implements [backend.Closer]. If this client is removing unused records, it goes on for up
// to a second, so that short-lived programs make progress, and leaves the rest to the next client.
// Then it closes the store, if that is a backend.Closer.
func (b *Backend) Close(ctx context.Context) error {
	err := b.endSweep(ctx)
	if c, ok := b.store.(backend.Closer); ok {
		err = cmp.Or(c.Close(ctx), err)
	}
	return err
}

// endSweep stops the sweep within closeGrace, and prevents further ones.
func (b *Backend) endSweep(ctx context.Context) error {
	b.mu.Lock()
	r, first := b.sweeping, !b.closed
	b.closed = true
	b.mu.Unlock()
	if r == nil {
		return nil
	}
	if first {
		r.closing <- time.Now().Add(closeGrace)
	}
	defer r.cancel()
	defer time.AfterFunc(closeGrace, r.cancel).Stop()
	select {
	case <-r.done:
	case <-ctx.Done():
	}
	if r.ended() {
		return nil
	}
	return ctx.Err()
}

func ignoreConflict(err error) error {
	if errors.Is(err, ErrConflict) {
		return nil
	}
	return err
}
