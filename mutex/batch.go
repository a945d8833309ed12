package mutex

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/jitter"
	"github.com/distmutex/distmutex/internal/limit"
	"github.com/distmutex/distmutex/internal/sleep"
	"github.com/distmutex/distmutex/mutex/internal/acquire"
	"github.com/distmutex/distmutex/mutex/internal/fail"
	"github.com/distmutex/distmutex/mutex/internal/parallel"
)

// maxBatch is the most keys that are tried at once. Each has a goroutine, and all of them must run
// before the batch is sent, so parallel.Each has to allow that many.
const maxBatch = min(backend.MaxBatch, parallel.Limit)

// batchEntry is the route of one lockCall through a batch, which sends the first Acquire of several calls as
// one request. The batch owns no lease: each call gets what its own Acquire would have returned,
// and repeats, keeps or releases its lease as any other call does.
type batchEntry struct {
	batch *batch
	used  bool // the call has joined the batch or left it; only its goroutine uses this

	ctx    context.Context // of the Acquire; nil if the call has left
	want   backend.Lease
	result *backend.Result // nil if the call has to send its own Acquire
}

// batch is one such request. It is sent when each call has joined or left.
type batch struct {
	s        *Session
	expected sync.WaitGroup // the calls that have neither joined nor left
	answered chan struct{}  // closed when the backend's call has returned
}

// inBatch calls try for 0 to n-1 at the same time, as parallel.Each does; n is at most maxBatch. Each
// makes one request that only tries, with the given route, and waits for nothing before that. The
// context of that request has to end with the one that try gets.
func (s *Session) inBatch(ctx context.Context, n int, try func(ctx context.Context, i int, via acquire.Route)) {
	if n == 1 || !s.stack.CanBatch() {
		parallel.Each(ctx, n, func(ctx context.Context, i int) { try(ctx, i, nil) })
		return
	}
	b := &batch{s: s, answered: make(chan struct{})}
	b.expected.Add(n)
	entries := make([]batchEntry, n)

	tryAll := func(ctx context.Context) {
		parallel.Each(ctx, n, func(ctx context.Context, i int) {
			entries[i].batch = b
			defer entries[i].Leave() // the call may end without an Acquire
			try(ctx, i, &entries[i])
		})
	}
	sendWhenReady := func(context.Context) {
		defer close(b.answered)
		b.expected.Wait()
		b.sendJoined(ctx, entries)
	}
	parallel.Alongside(ctx, tryAll, sendWhenReady)
}

// sendJoined asks for the leases of the calls that have joined, and stores the results in their
// entries. The request ends when none of the calls waits for it any more.
func (b *batch) sendJoined(caller context.Context, entries []batchEntry) {
	var joined []*batchEntry
	var wants []backend.Lease
	for i := range entries {
		if e := &entries[i]; e.ctx != nil && e.ctx.Err() == nil {
			joined = append(joined, e)
			wants = append(wants, e.want)
		}
	}
	if len(joined) < 2 {
		return // a single call sends its own Acquire
	}

	ctx, cancel := context.WithCancel(caller)
	defer cancel()
	var waiting atomic.Int64
	waiting.Store(int64(len(joined)))
	giveUp := func() {
		wasLast := waiting.Add(-1) == 0
		if wasLast && caller.Err() == nil { // otherwise ctx gets the caller's error
			cancel()
		}
	}
	for _, e := range joined {
		e.result = &backend.Result{Err: fail.ErrUnknown} // if the backend panics
		stop := context.AfterFunc(e.ctx, giveUp)
		defer stop()
	}

	results, err := b.acquire(ctx, wants)
	for i, e := range joined {
		if caller.Err() != nil {
			<-e.ctx.Done() // or the call could take the caller's error for one of the backend
		}
		switch {
		case err != nil:
			e.result = nil // the backend has declined, and done nothing
		case len(results) == len(joined): // otherwise the outcome stays unknown
			e.result = &results[i]
		}
	}
}

// acquire calls AcquireBatch when the renewals leave room for it.
func (b *batch) acquire(ctx context.Context, wants []backend.Lease) ([]backend.Result, error) {
	slot, err := b.s.leases.Requests.Enter(ctx, limit.Ordinary)
	if err != nil {
		results := make([]backend.Result, len(wants))
		for i, want := range wants {
			results[i].Err = &backend.Error{Op: "acquire", Key: want.Key, Err: err, Unsent: true}
		}
		return results, nil
	}
	defer slot.Leave()
	return b.s.stack.AcquireBatch(ctx, wants)
}

// acquireAlone does the same for the Acquire of a call that the batch has not served.
func (b *batch) acquireAlone(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	slot, err := b.s.leases.Requests.Enter(ctx, limit.Ordinary)
	if err != nil {
		return backend.Lease{}, &backend.Error{Op: "acquire", Key: want.Key, Err: err, Unsent: true}
	}
	defer slot.Leave()
	got, err := b.s.backend.Acquire(ctx, want)
	if err == nil || errors.Is(err, backend.ErrHeld) {
		slot.Answered()
	}
	return got, err
}

// Acquire makes the first Acquire as a part of the batch, and later ones alone.
func (e *batchEntry) Acquire(ctx context.Context, want backend.Lease, onRetry func(error)) (got backend.Lease, again bool, err error) {
	if e.used {
		got, err = e.batch.acquireAlone(ctx, want)
		return got, false, err
	}
	got, err = e.join(ctx, want)
	postponed := errors.Is(err, backend.ErrPostponed) && !backend.IsDefinite(err) // a quorum's refusal can wrap it
	if !postponed {
		return got, false, err
	}

	// The call retries on behalf of a layer, so Options.Patience does not apply.
	if onRetry != nil {
		onRetry(err)
	}
	pause := max(jitter.Of(want.Owner, 1, fail.ResendPause), time.Millisecond)
	again = sleep.For(ctx, pause)
	return got, again, err
}

// join adds want to the batch, and returns its result. It waits for the batch even if ctx ends, since no
// other call for want.Owner may overlap it.
func (e *batchEntry) join(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	e.ctx = ctx
	e.want = want
	e.Leave()
	<-e.batch.answered

	switch {
	case e.result != nil:
		return e.result.Lease, e.result.Err
	case ctx.Err() != nil:
		return backend.Lease{}, &backend.Error{Op: "acquire", Key: want.Key, Err: ctx.Err(), Unsent: true}
	}
	return e.batch.acquireAlone(ctx, want)
}

// Leave lets the batch go without waiting for this call any longer.
func (e *batchEntry) Leave() {
	if !e.used {
		e.used = true
		e.batch.expected.Done()
	}
}
