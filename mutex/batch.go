package mutex

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/parallel"
	"github.com/distmutex/distmutex/internal/sleep"
)

// maxBatch is how many keys are tried at once. Each has a goroutine, and all of them must run
// before the batch is sent, so parallel.Each has to allow that many.
const maxBatch = min(backend.MaxBatch, parallel.Limit)

// seat is the place of one lockCall in a batch, which sends the first Acquire of several calls as
// one request. The batch owns no lease: each call gets what its own Acquire would have returned,
// and repeats, keeps or releases its lease as any other call does.
//
// A nil seat is in no batch.
type seat struct {
	batch *batch
	used  bool // the call has joined the batch or left it; only its goroutine uses this

	ctx    context.Context // of the Acquire; nil if the call has left
	want   backend.Lease
	result *backend.Result // nil if the call has to send its own Acquire
}

type batch struct {
	expected sync.WaitGroup // the calls that have neither joined nor left
	answered chan struct{}  // closed when the backend's call has returned
}

// inBatch calls try for 0 to n-1 at the same time, as parallel.Each does; n is at most maxBatch. Each
// makes one request that only tries, with the given seat, and waits for nothing before that. The
// context of that request has to end with the one that try gets.
func (s *Session) inBatch(ctx context.Context, n int, try func(ctx context.Context, i int, at *seat)) {
	if n == 1 || !backend.CanBatch(s.backend) {
		parallel.Each(ctx, n, func(ctx context.Context, i int) { try(ctx, i, nil) })
		return
	}
	b, seats := &batch{answered: make(chan struct{})}, make([]seat, n)
	b.expected.Add(n)
	parallel.Alongside(ctx, func(ctx context.Context) {
		parallel.Each(ctx, n, func(ctx context.Context, i int) {
			seats[i].batch = b
			defer seats[i].leave()
			try(ctx, i, &seats[i])
		})
	}, func(context.Context) {
		defer close(b.answered)
		b.expected.Wait()
		s.sendBatch(ctx, seats)
	})
}

// sendBatch asks for the leases of the calls that have joined, and stores the results in their
// seats. The request ends when none of the calls waits for it any more.
func (s *Session) sendBatch(caller context.Context, seats []seat) {
	var joined []*seat
	var wants []backend.Lease
	for i := range seats {
		if at := &seats[i]; at.ctx != nil && at.ctx.Err() == nil {
			joined, wants = append(joined, at), append(wants, at.want)
		}
	}
	if len(joined) < 2 {
		return
	}
	ctx, cancel := context.WithCancel(caller)
	defer cancel()
	var ended atomic.Int64
	for _, at := range joined {
		at.result = &backend.Result{Err: errUnknown} // if the backend panics
		defer context.AfterFunc(at.ctx, func() {
			if ended.Add(1) == int64(len(joined)) && caller.Err() == nil { // else ctx gets the caller's error
				cancel()
			}
		})()
	}
	results, err := backend.AcquireBatch(ctx, s.backend, wants)
	for i, at := range joined {
		if caller.Err() != nil {
			<-at.ctx.Done() // or the call could take the caller's error for one of the backend
		}
		switch {
		case err != nil:
			at.result = nil // the backend has declined, and done nothing
		case len(results) == len(joined): // otherwise the outcome stays unknown
			at.result = &results[i]
		}
	}
}

// acquire makes an Acquire: the first one as a part of the batch, and later ones alone. It waits for
// the batch even if ctx ends, since no other call for want.Owner may overlap it.
func (at *seat) acquire(ctx context.Context, b backend.Backend, want backend.Lease) (backend.Lease, error) {
	if !at.pending() {
		return b.Acquire(ctx, want)
	}
	at.ctx, at.want = ctx, want
	at.leave()
	<-at.batch.answered
	switch {
	case at.result != nil:
		return at.result.Lease, at.result.Err
	case ctx.Err() != nil:
		return backend.Lease{}, &backend.Error{Op: "acquire", Key: want.Key, Err: ctx.Err(), Unsent: true}
	}
	return b.Acquire(ctx, want)
}

// pauseIfPostponed reports whether err asks this call to retry its lease alone, and pauses briefly if
// so. The call retries on behalf of a layer, so Options.Patience does not apply.
func (c *lockCall) pauseIfPostponed(ctx context.Context, err error) bool {
	if !errors.Is(err, backend.ErrPostponed) || backend.IsDefinite(err) { // a quorum's refusal can wrap it
		return false
	}
	c.willRetry(err)
	return sleep.For(ctx, max(resendBackOff.pause(c.want.Owner, 1), time.Millisecond))
}

// willRetry tells a group that one key of its batch takes longer, so that it gives back the later
// ones. A TryHold keeps them, as in waitOutOutage: it would try them again while their leases are
// being released, and those would refuse it.
func (c *lockCall) willRetry(err error) {
	if c.seat != nil && c.onAttempt != nil && c.waitForServer {
		c.onAttempt(err)
	}
}

// pending reports whether the call has yet to join its batch or leave it.
func (at *seat) pending() bool { return at != nil && !at.used }

// leave lets the batch go without waiting for this call any longer.
func (at *seat) leave() {
	if at.pending() {
		at.used = true
		at.batch.expected.Done()
	}
}
