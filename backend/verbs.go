package backend

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/distmutex/distmutex/internal/bypass"
)

// Acquire implements [Backend].
func (s *Stack) Acquire(ctx context.Context, want Lease) (Lease, error) {
	r, err := s.do(ctx, Call{Op: OpAcquire, lease: want}, func(ctx context.Context, c Call) (r Reply) {
		r.lease, r.err = c.s.top.Acquire(ctx, c.lease)
		return r
	})
	return r.lease, err
}

// Renew implements [Backend].
func (s *Stack) Renew(ctx context.Context, held Lease) error {
	return s.tell(ctx, OpRenew, held, func(ctx context.Context, c Call) Reply { return Reply{err: c.s.top.Renew(ctx, c.lease)} })
}

// Release implements [Backend].
func (s *Stack) Release(ctx context.Context, held Lease) error {
	return s.tell(ctx, OpRelease, held, func(ctx context.Context, c Call) Reply {
		defer c.s.undoUncheckedWait(ctx, c.lease)
		return Reply{err: c.s.top.Release(ctx, c.lease)}
	})
}

// waiting is a Stack with Wait, which a layer may have only over a Waiter.
type waiting struct {
	_ bypass.Safe
	*Stack
}

func (s waiting) Wait(ctx context.Context, want Lease) (Lease, error) {
	if !s.waiter.open(s.Stack) {
		return Lease{}, unsupported("wait", want.Key)
	}
	r, err := s.do(ctx, Call{Op: OpAcquire, Wait: true, lease: want}, func(ctx context.Context, c Call) (r Reply) {
		r.lease, r.err = c.s.waiter.to.Wait(ctx, c.lease)
		r = c.s.waiter.check(ctx, c.s, "wait", c.lease, r)
		c.s.noteUncheckedWait(ctx, c.lease, r)
		return r
	})
	return r.lease, err
}

// Transfer implements [Transferrer].
func (s *Stack) Transfer(ctx context.Context, from, to Lease) (Lease, error) {
	if !s.transferrer.open(s) {
		return Lease{}, unsupported(OpTransfer, to.Key)
	}
	if err := ValidateTransfer(from, to); err != nil {
		if !s.CanTransfer() { // CanTransfer of an outer layer asks with invalid leases
			return Lease{}, unsupported(OpTransfer, to.Key)
		}
		return Lease{}, err
	}
	r, err := s.do(ctx, Call{Op: OpTransfer, lease: to}, func(ctx context.Context, c Call) (r Reply) {
		from.Key = c.lease.Key
		r.lease, r.err = s.transferrer.to.Transfer(ctx, from, c.lease)
		if r.err != nil {
			return s.transferrer.check(ctx, s, c.Op, from, r)
		}
		return s.transferrer.check(ctx, s, c.Op, c.lease, r)
	})
	return r.lease, err
}

// Park implements [Parker].
func (s *Stack) Park(ctx context.Context, held Lease, d time.Duration, by Holder) error {
	if err := ValidatePark(held, d); err != nil {
		return err
	}
	return s.tell(ctx, OpPark, held, func(ctx context.Context, c Call) (r Reply) {
		r.err = s.parker.refusal(s, c.Op, c.lease.Key)
		if r.err == nil {
			r.err = s.parker.to.Park(ctx, c.lease, d, by) // a park of another key would be ErrLost
		}
		return s.parker.check(ctx, s, c.Op, c.lease, r)
	})
}

// Describe implements [Describer]. It may overlap the owner's other calls, so no Renew can check it.
func (s *Stack) Describe(ctx context.Context, held Lease, by Holder) error {
	if err := cmp.Or(held.Validate(), s.describer.refusal(s, OpDescribe, held.Key)); err != nil {
		return err
	}
	return s.tell(ctx, OpDescribe, held, func(ctx context.Context, c Call) Reply {
		return Reply{err: s.describer.to.Describe(ctx, c.lease, by)}
	})
}

// Inspect implements [Inspector].
func (s *Stack) Inspect(ctx context.Context, key string) (seen Inspection, err error) {
	if err := cmp.Or(ValidateKey(key), s.inspector.refusal(s, OpInspect, key)); err != nil {
		return seen, err
	}
	err = s.tell(ctx, OpInspect, Lease{Key: key}, func(ctx context.Context, c Call) (r Reply) {
		seen, r.err = s.inspector.to.Inspect(ctx, c.lease.Key)
		return r
	})
	return seen, err
}

// Revoke implements [Revoker]. A token of zero is an *InvalidError, since a call without a token
// could hit the next holder.
func (s *Stack) Revoke(ctx context.Context, key string, token Token) (left time.Duration, err error) {
	if token <= 0 || token > MaxToken {
		err = &InvalidError{Field: "Token", Reason: "is not that of a hold, so the next holder could be hit"}
	}
	if err := cmp.Or(ValidateKey(key), err, s.revoker.refusal(s, OpRevoke, key)); err != nil {
		return 0, err
	}
	err = s.tell(ctx, OpRevoke, Lease{Key: key, Token: token}, func(ctx context.Context, c Call) (r Reply) {
		left, r.err = s.revoker.to.Revoke(ctx, c.lease.Key, token)
		return r
	})
	return left, err
}

// List implements [Lister].
func (s *Stack) List(ctx context.Context, prefix string) (all []Listing, err error) {
	if err := cmp.Or(ValidatePrefix(prefix), s.lister.refusal(s, OpList, prefix)); err != nil {
		return nil, err
	}
	err = s.tell(ctx, OpList, Lease{Key: prefix}, func(ctx context.Context, _ Call) (r Reply) {
		all, r.err = s.hooks.list(ctx, s.lister.to, prefix)
		return r
	})
	return all, err
}

// AcquireBatch implements [Batcher].
func (s *Stack) AcquireBatch(ctx context.Context, wants []Lease) ([]Result, error) {
	if err := ValidateBatch(wants); err != nil {
		return nil, err
	}
	if !s.CanBatch() {
		return nil, unsupported(OpAcquire, wants[0].Key)
	}
	var answered atomic.Bool // Around may drop the Reply
	r, err := s.do(ctx, Call{Op: OpAcquire, Batch: true, wants: wants}, func(ctx context.Context, c Call) (r Reply) {
		r.results, r.err = c.s.hooks.acquireBatch(ctx, c.s.top.(Batcher), c.wants)
		answered.CompareAndSwap(false, r.err == nil)
		return r
	})
	switch {
	case err != nil && answered.Load(): // the batch has had an effect
		return slices.Repeat([]Result{{Err: err}}, len(wants)), nil
	case err != nil && r.err == nil: // Around then decides on each key by itself
		return nil, fmt.Errorf("%w: %v", unsupported(OpAcquire, wants[0].Key), err)
	}
	return r.results, r.err
}

// Probe implements [Batcher].
func (s *Stack) Probe(ctx context.Context, keys []string) (stamps []Stamp, err error) {
	if err := ValidateProbe(keys); err != nil {
		return nil, err
	}
	if !s.CanBatch() {
		return nil, unsupported(OpProbe, keys[0])
	}
	_, err = s.do(ctx, Call{Op: OpProbe, Batch: true, keys: keys}, func(ctx context.Context, _ Call) (r Reply) {
		stamps, r.err = s.hooks.probe(ctx, s.top.(Batcher), keys)
		return r
	})
	return stamps, err
}
