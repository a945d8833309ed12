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

// This file keeps readers from starving a legacy writer: an old version of dmutex without shared
// locks. Such a writer does not announce that it waits. It only opens the key's file for writing,
// at least four times a second.

// writerWatchDelay is how long readers must hold a lock without a break before they watch for
// legacy writers. Most readers finish sooner, and so use no inotify instance. That matters because
// a user may have only 128 instances by default.
const writerWatchDelay = 3 * time.Second

// yieldToLegacyWriters returns ErrHeld if a new reader should stay out, so that a writer of an
// older dmutex version can get the lock. Otherwise it returns stop, which the reader must call when
// it unlocks. run is how long readers have held the lock without a break.
func (b *Backend) yieldToLegacyWriters(ctx context.Context, path string, others []holderInfo, run time.Duration) (stop func(), err error) {
	gap := oldWriterTurnstileOf(path)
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
		case patient && shouldPauseNewReaders(run) && !slices.ContainsFunc(others, func(h holderInfo) bool { return h.First }):
			// Each refusal extends the gap, until the last reader has left.
			gap.closeUntil(now.Add(turnstileTTL))
			refused = true
		}
	}
	if refused {
		return nil, backend.ErrHeld
	}
	return func() {}, nil
}

// blockReadersWhileWriterPolls closes the turnstile t to new readers whenever w sees a writer try
// to lock. The watching ends when stop is called, or when no writer has tried for a while. A writer
// that arrives after that does not starve: either the next reader notices the writer, or no reader
// comes and the lock becomes free.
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

// shouldPauseNewReaders reports whether new readers should stay out, to leave a gap for a waiting
// writer that they can't detect. run is how long readers have held the lock without a break. The
// gaps end 1, 2, 4, … minutes into the run, and each lasts a tenth of that time: 6 s, 12 s, 24 s,
// and so on. So eventually a gap is long enough for all current readers to leave.
func shouldPauseNewReaders(run time.Duration) bool {
	period := time.Minute << bits.Len64(uint64(max(run, 0)/time.Minute))
	return run >= period-period/10
}

// WithGapLimit returns a context with which a reader waits at most d to leave a gap for writers of
// older dmutex versions. After d, only an actual writer keeps the reader out. Without this limit, a
// reader could give up because of a gap that no writer uses.
func WithGapLimit(ctx context.Context, d time.Duration) context.Context {
	return context.WithValue(ctx, gapLimitKey{}, time.Now().Add(d))
}

type gapLimitKey struct{}
