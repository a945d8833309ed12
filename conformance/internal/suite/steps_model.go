package suite

import (
	"context"
	"time"

	"github.com/distmutex/distmutex/conformance/internal/model"
)

// searchSize bounds a search by its number of sequences and by time, however slow the store is.
type searchSize struct {
	sequences, workers int
	time               time.Duration
}

// searchRealTimeLimit is the real time after which a search in virtual time begins no more
// sequences.
const searchRealTimeLimit = 3 * time.Second

// compareWithModel plays random call sequences. If a sequence fails, compareWithModel spends extra
// time on shrinking that sequence, and prints the calls that remain.
func compareWithModel[S any](t *trial, size searchSize, search model.Search[S]) {
	t.Helper()
	if t.virtual {
		// Let the background work of cancelled calls finish, since synctest's clock stops when the
		// case ends.
		defer time.Sleep(promptCallLimit)
	}
	search.Workers = size.workers
	play := search.Play
	realEnd := t.h.watchdog.elapsed() + searchRealTimeLimit
	search.Play = func(ctx context.Context, steps []S) *model.Log {
		defer t.loadCalls.Add(1)
		if t.virtual && t.h.watchdog.elapsed() > realEnd {
			steps = nil
		}
		return play(ctx, steps)
	}

	ctx, cancel := searchContext(t, t.capByAllowance(size.time))
	defer cancel()
	judged, failure := search.Run(ctx, size.sequences)
	if failure == nil && judged == 0 {
		t.notChecked("no call was answered in time")
	}
	if failure == nil {
		return
	}

	t.law = failure.Log.Fault.Law
	kind := failure.Log.Fault.Kind
	if !t.excused(kind, nil) {
		ctx, cancel := searchContext(t, 2*size.time)
		defer cancel()
		realEnd = t.h.watchdog.elapsed() + 5*searchRealTimeLimit
		failure = search.Shrink(ctx, failure)
	}
	t.fail(kind, "%s\nin these calls:\n%s", failure.Log.Fault.Text, failure.Log)
}

// searchContext returns a context that ends after limit. In virtual time it may outlast t.ctx.
func searchContext(t *trial, limit time.Duration) (context.Context, context.CancelFunc) {
	if t.virtual {
		return context.WithTimeout(context.WithoutCancel(t.ctx), limit)
	}
	return context.WithTimeout(t.ctx, limit)
}
