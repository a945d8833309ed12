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

// tryEach calls try for all keys at the same time. If the backend offers batches, it first asks for
// the keys in one request. try must not wait for the key's holder, and has to pass batched on as
// request.batched. Afterwards tryEach frees the local locks and leases that no call has taken over.
func (s *Session) tryEach(ctx context.Context, keys []string, opts *settings, try func(ctx context.Context, i int, batched *localGrant)) {
	// A grant is zero if the key's local lock was busy, or if the key's call has taken it over.
	grants := make([]localGrant, len(keys))
	if len(keys) > 1 && s.stack.CanBatch() && ctx.Err() == nil && s.work.Begin() {
		defer s.work.End()
		defer func() { // runs even if the backend panics
			for _, g := range grants {
				if g.lock != nil {
					s.locals.unlock(ctx, g)
				}
			}
		}()
		s.sendBatch(ctx, grants, keys, opts)
	}
	parallel.Each(ctx, len(keys), func(ctx context.Context, i int) {
		if grants[i].lock == nil {
			try(ctx, i, nil)
		} else {
			try(ctx, i, &grants[i])
		}
	})
}

// sendBatch takes the local lock of each key whose local lock is free, stores it in grants, and asks
// the backend for those keys.
func (s *Session) sendBatch(ctx context.Context, grants []localGrant, keys []string, opts *settings) {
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
		grants[i] = g
		anyLock = g.lock
	}
	if anyLock == nil {
		return
	}
	untilClosed := s.locals.untilClosed(ctx, anyLock)
	defer untilClosed.Cancel(nil)
	request.Send(ctx, untilClosed)
}
