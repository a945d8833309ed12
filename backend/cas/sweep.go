package cas

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// sweeper is the state of a Backend's sweeps.
type sweeper struct {
	late lateCreates

	mu        sync.Mutex
	closed    bool
	nextSweep time.Time
	refusals  int           // sweeps in a row that could not read or write the control record
	sweeping  chan struct{} // closed when the last sweep has ended; nil before the first
	stopSweep context.CancelFunc
}

// startSweep removes unused records in the background, if that is due. It is called after each
// write, since the records of a burst of keys must go even if no new key follows.
func (b *Backend) startSweep() {
	scanner, scans := b.store.(Scanner)
	deleter, deletes := b.store.(Deleter)
	if !scans || !deletes || b.opts.Retain < 0 {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.closed || time.Now().Before(b.nextSweep) {
		return
	}
	if b.sweeping != nil {
		select {
		case <-b.sweeping:
		default:
			return
		}
	}
	ctx, cancel := context.WithTimeout(context.Background(), b.opts.Retain)
	done := make(chan struct{})
	b.nextSweep, b.sweeping, b.stopSweep = time.Now().Add(b.opts.Retain), done, cancel
	go func() {
		defer close(done)
		defer cancel()
		old, err := b.claimSweep(ctx)
		if b.backOffSweeps(err) {
			return
		}
		if old != "" {
			err = b.sweep(ctx, scanner, deleter, old)
		}
		if err != nil && !errors.Is(ctx.Err(), context.Canceled) && b.opts.Report != nil {
			b.opts.Report(b.call("sweep", controlKey).fail(ctx, err))
		}
	}()
}

// backOffSweeps doubles the pause after each failure to claim a sweep, since the control record may
// be forbidden for good. It reports whether err only repeats the last sweep's failure.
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

// claimSweep starts the period of a sweep, and returns the version that the control record had
// before. That is empty if this client is not to sweep.
func (b *Backend) claimSweep(ctx context.Context) (old string, _ error) {
	c := b.call("sweep", controlKey)
	s, err := c.read(ctx)
	if err != nil || s.earliest.IsZero() {
		return "", err
	}
	if s.left.sweep > 0 {
		b.delaySweep(s.left.sweep)
		return "", nil
	}
	old, s.Sweep = s.version, s.begin(b.opts.Retain)
	if err := c.write(ctx, s); err != nil {
		return "", ignoreConflict(err)
	}
	return old, nil
}

// sweep removes the records that were unused for Options.Retain.
func (b *Backend) sweep(ctx context.Context, scanner Scanner, deleter Deleter, old string) error {
	remove := func(key, version string) error {
		return b.request(ctx, func(ctx context.Context) error { return deleter.Delete(ctx, key, version) })
	}
	// A Delete that ignores its condition could free a lock that was just taken.
	if err := remove(controlKey, old); !errors.Is(err, ErrConflict) {
		return cmp.Or(err, fmt.Errorf("%w: it deleted a record by a version that was out of date, so no records are removed", ErrUnsafe))
	}

	var unreadable error
	err := scanner.Scan(ctx, "", func(key string, e Entry) error {
		r, err := parse(e.Data)
		if err != nil {
			unreadable = cmp.Or(unreadable, inRecord(key, err))
			return nil
		}
		last, known := r.lastUse()
		if !known || e.Earliest.IsZero() || last >= e.Earliest.Add(-b.opts.Retain).UnixMicro() {
			return nil
		}
		return ignoreConflict(remove(key, e.Version))
	})
	return cmp.Or(err, unreadable)
}

func ignoreConflict(err error) error {
	if errors.Is(err, ErrConflict) {
		return nil
	}
	return err
}

// Close implements [backend.Closer]. It gives a removal of unused records one more second, so that
// short-lived programs make progress with it, and starts no other. Then it closes the store, if
// that is a backend.Closer.
func (b *Backend) Close(ctx context.Context) error {
	err := b.endSweep(ctx)
	if c, ok := b.store.(backend.Closer); ok {
		err = cmp.Or(c.Close(ctx), err)
	}
	return err
}

// endSweep stops the sweep within a second, and prevents further ones.
func (b *Backend) endSweep(ctx context.Context) error {
	b.mu.Lock()
	b.closed = true
	done, stop := b.sweeping, b.stopSweep
	b.mu.Unlock()
	if done == nil {
		return nil
	}
	defer stop()
	defer time.AfterFunc(time.Second, stop).Stop()
	select {
	case <-done:
	case <-ctx.Done():
	}
	select {
	case <-done:
		return nil
	default:
		return ctx.Err()
	}
}
