package mutex

import (
	"context"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/mutex/internal/acquire"
	"github.com/distmutex/distmutex/mutex/internal/parallel"
)

// A group or a semaphore can try many keys in one request, called a batch. The batch takes the
// local locks, and sends the first Acquire for each key. Then an ordinary lockCall for each key
// takes over the local lock and the answer to that Acquire, and does the rest. So batches need no
// code of their own for a lost reply, an outage or a late grant. A key is left out of the request
// if the session has an idle lease for it, or has to let other processes go first.
//
// With batches, All takes 100 free keys in one request, instead of 100 requests one after the
// other.

// maxBatch is the maximum number of keys that are tried at once. It must not exceed parallel.Limit:
// the calls for these keys wait for each other, so parallel.Each has to run them all at the same
// time.
const maxBatch = min(backend.MaxBatch, parallel.Limit)

// batch has a local lock for each key, in the order of the keys. An element is zero if the key's
// local lock was busy, or if the key's call has taken it over.
type batch []localGrant

// withBatch asks for the keys in one request if the backend offers batches, and then calls use. use
// has to try each key without waiting for its holder, and pass batch.grant as request.batched.
// Afterwards withBatch frees the local locks and leases that no call has taken.
func (s *Session) withBatch(ctx context.Context, keys []string, opts *settings, use func(batch)) {
	b := make(batch, len(keys))
	if len(keys) > 1 && s.stack.CanBatch() && ctx.Err() == nil && s.work.Begin() {
		defer s.work.End()
		defer s.releaseBatch(ctx, b) // runs even if the backend panics
		s.sendBatch(ctx, b, keys, opts)
	}
	use(b)
}

// sendBatch takes the local lock of each key whose local lock is free, stores it in b, and asks the
// backend for those keys.
func (s *Session) sendBatch(ctx context.Context, b batch, keys []string, opts *settings) {
	request := s.acquirer.NewBatch()
	var anyLock *localLock
	for i, key := range keys {
		g, err := s.locals.lock(ctx, key, opts, acquire.ForNothing)
		if err != nil {
			continue // the key's call tries the local lock again, and reports the refusal
		}
		// Leave the key out of the batch if its call takes over an idle lease, or has to let other
		// processes go first.
		if g.inherited == (acquire.Inheritance{}) {
			g.inherited.Attempt = request.Add(key, &g.lock.lastRequest, &opts.Policy)
		}
		b[i] = g
		anyLock = g.lock
	}
	if anyLock == nil {
		return
	}
	untilClosed := s.locals.untilClosed(ctx, anyLock)
	defer untilClosed.Cancel(nil)
	request.Send(ctx, untilClosed)
}

// releaseBatch unlocks the local locks that no call has taken. Their leases are released in the
// background.
func (s *Session) releaseBatch(ctx context.Context, b batch) {
	for _, g := range b {
		if g.lock != nil {
			s.locals.unlock(ctx, g)
		}
	}
}

// grant returns the local lock that the batch has taken for the ith key, or nil. The caller passes
// the result as request.batched.
func (b batch) grant(i int) *localGrant {
	if b[i].lock == nil {
		return nil
	}
	return &b[i]
}

// takeFromBatch moves the local lock, and the answer in it, from the batch to the call.
func (c *lockCall) takeFromBatch() {
	c.local = *c.batched
	*c.batched = localGrant{}
}
