package redis

import (
	"context"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis/internal/client"
)

// Release gives a lease up. It is carried out even if ctx has ended: in the background
// then, and after the requests that earlier calls left in progress.
func (b *Backend) Release(ctx context.Context, held backend.Lease) error {
	if err := b.check(held); err != nil {
		return err
	}
	began := time.Now()
	r, err := b.release(ctx, held)
	switch {
	case err != nil:
		return b.fail(ctx, "release", held.Key, err)
	case r.outcome == succeeded, held.Token == 0, r.outcome == lockFree && !held.Ended(began):
		return nil
	}
	return b.fail(ctx, "release", held.Key, backend.ErrLost)
}

// release gives a lease up. If ctx ends, it repeats that in the background, which
// changes nothing if the first request was carried out.
func (b *Backend) release(ctx context.Context, held backend.Lease) (reply, error) {
	owners := &b.server.owners
	if err := b.server.Begin(); err != nil {
		return reply{}, err
	}
	defer b.server.Done()
	last := owners.state(held).abandoned
	if ctx.Err() == nil {
		r, err := b.releaseAfter(ctx, held, last)
		if err == nil || ctx.Err() == nil {
			return r, err
		}
		if ended := client.Abandoned(err); ended != nil {
			last = ended
		}
	}
	done := make(chan struct{})
	owners.note(held, func(s *ownerState) { s.abandoned = done })
	b.server.Go(func() {
		defer close(done)
		_, _ = b.releaseAfter(context.WithoutCancel(ctx), held, last) // if that fails, the term ends the lease
	})
	return reply{}, ctx.Err()
}

// releaseAfter releases when an abandoned request has ended.
func (b *Backend) releaseAfter(ctx context.Context, held backend.Lease, last <-chan struct{}) (reply, error) {
	owners := &b.server.owners
	if err := client.WaitFor(ctx, last); err != nil {
		return reply{}, err
	}
	var tombstone time.Duration
	if held.Token == 0 || owners.state(held).acquire {
		tombstone = owners.life(held)
	}
	value := b.protocol.value(held)
	r, err := b.protocol.release(ctx, held, value, tombstone)
	switch {
	case err == nil:
		owners.drop(held)
	case value.mayArrive(err):
		owners.note(held, func(s *ownerState) { s.release = true })
	}
	return r, err
}

// cleanUp follows an attempt that was refused. A repeated request of it may still be
// granted, which is undone here, since callers do not release what was refused.
func (b *Backend) cleanUp(want backend.Lease) {
	if !b.server.owners.state(want).acquire {
		b.server.owners.drop(want)
		return
	}
	want.Token, want.Ticket = 0, "" // without a ticket, its entry in the queue stays
	b.undo(want)
}

// undo releases in the background. If that fails, the term ends the lease.
func (b *Backend) undo(l backend.Lease) {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	_, _ = b.release(ctx, l)
}
