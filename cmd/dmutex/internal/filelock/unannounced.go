package filelock

import (
	"context"
	"math/bits"
	"slices"
	"sync"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/sleep"
)

// An old version of dmutex, without shared locks, closes no turnstile while it waits. It only opens
// the key's file for writing, at least four times a second. This file gives such an old writer its
// turn.

// writerWatchDelay is how long readers overlap before they start to watch for old writers. Most
// runs of readers end sooner, and a user may have only 128 watches by default.
const writerWatchDelay = 3 * time.Second

// yieldToOldWriters returns ErrHeld if a new reader should stay out, to leave a gap for an old
// writer. Otherwise the reader calls stop when it leaves. run is how long the other readers have
// overlapped.
func (b *Backend) yieldToOldWriters(ctx context.Context, path string, others []holderInfo, run time.Duration) (stop func(), err error) {
	gap := gapTurnstileOf(path)
	now := time.Now()
	limit, limited := ctx.Value(gapLimitKey{}).(time.Time)
	patient := !limited || now.Before(limit)
	refused := patient && gap.isClosed(now)
	if run >= writerWatchDelay {
		w, ok := b.watch(path)
		switch {
		case ok && refused:
			w.close()
		case ok:
			return blockReadersWhileWriterPolls(gap, w), nil
		case patient && gapIsDue(run) && !slices.ContainsFunc(others, func(h holderInfo) bool { return h.First }):
			gap.closeUntil(now.Add(turnstileTTL)) // each refusal extends this, until the last reader has left
			refused = true
		}
	}
	if refused {
		return nil, backend.ErrHeld
	}
	return func() {}, nil
}

// blockReadersWhileWriterPolls closes a turnstile at each try of a writer, until stop is called or the
// tries end. A writer that comes later is noticed by the next reader, and without a next reader it
// needs no help.
func blockReadersWhileWriterPolls(t turnstile, w writerWatch) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var watching sync.WaitGroup
	watching.Go(func() {
		defer w.close()
		lastTry := time.Now()
		for reading := true; reading && time.Since(lastTry) < 2*turnstileTTL; {
			reading = sleep.For(ctx, maxPollInterval)
			if w.sawWriteAttempt() {
				lastTry = time.Now()
				t.closeUntil(lastTry.Add(turnstileTTL))
			}
		}
	})
	return func() {
		cancel()
		watching.Wait()
	}
}

// gapIsDue reports whether readers that have overlapped for the time run should leave a gap, if
// they can't watch for writers. A gap is due in the last tenth of their first minute, of their
// first two minutes, first four, and so on. Sooner or later a gap lasts longer than their holds.
func gapIsDue(run time.Duration) bool {
	period := time.Minute << bits.Len64(uint64(max(run, 0)/time.Minute))
	return run >= period-period/10
}

// WithGapLimit returns a context in which a reader leaves gaps for old writers for at most d from
// now. After that only a writer keeps the reader out. A gap should never make a reader give up,
// since there may be no writer to use it.
func WithGapLimit(ctx context.Context, d time.Duration) context.Context {
	return context.WithValue(ctx, gapLimitKey{}, time.Now().Add(d))
}

type gapLimitKey struct{}
