package mutex

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/limit"
	"github.com/distmutex/distmutex/internal/sleep"
	"github.com/distmutex/distmutex/mutex/internal/fail"
)

// Inspect returns who holds a lock and since when, when its term ends, and how many callers wait
// for it. It is for an operator who looks into a stuck job. Don't base a decision about the lock
// on it, since the answer may be outdated when it arrives.
//
// A holder that uses this package is described once it has had the lock for a second: by
// its host, its process and Options.Label. The error is errors.ErrUnsupported if the
// backend can't tell (backend.Inspector).
//
// While goroutines of a session pass one lease to each other (Options.HandOver), the backend knows
// only the last token that the session has reserved, and Inspect returns that one.
func (s *Session) Inspect(ctx context.Context, key string) (backend.Inspection, error) {
	key = strings.Clone(key)
	if s.closed() {
		return backend.Inspection{}, fail.WithKey("inspect", key, ErrClosed)
	}
	return s.inspectForCaller(ctx, key)
}

// inspectForCaller is like Inspect, but also serves a hold that lasts while Close waits for Lockers.
func (s *Session) inspectForCaller(ctx context.Context, key string) (backend.Inspection, error) {
	explain := s.queryExplainer(ctx, "inspect", key)
	var request fail.LastRequest
	seen, err := s.inspect(ctx, key, &request)
	return seen, explain(err, &request)
}

// queryExplainer returns a function that makes the caller's error for the call op from the error of
// a request. Call it when op begins: if ctx has ended by then, the store is not to blame.
func (s *Session) queryExplainer(ctx context.Context, op, key string) func(error, *fail.LastRequest) error {
	hadTime := ctx.Err() == nil
	return func(err error, r *fail.LastRequest) error {
		if hadTime && err != nil && errors.Is(err, ctx.Err()) {
			err = withSilence(err, s.leases.Silence.Err(r, 0))
		}
		return fail.WithKey(op, key, err)
	}
}

// inspect calls the backend's Inspect, within the limit on requests in flight that protects
// renewals.
func (s *Session) inspect(ctx context.Context, key string, request *fail.LastRequest) (seen backend.Inspection, err error) {
	if !s.stack.CanInspect() || backend.ValidateKey(key) != nil || ctx.Err() != nil {
		// This call fails without waiting for the store, so it counts neither against the limit nor
		// as silence.
		return s.stack.Inspect(ctx, key)
	}
	slot, err := s.leases.Requests.Enter(ctx, limit.Ordinary)
	if err != nil {
		return backend.Inspection{}, err
	}
	defer slot.Leave()
	s.leases.Silence.Begin(request)
	defer func() { s.leases.Silence.End(request, key, err) }()
	seen, err = s.stack.Inspect(ctx, key)
	if err == nil {
		slot.Answered()
	}
	return seen, err
}

// descriptionWait is how long to wait for a holder to store its description. A leader, or the last
// holder of a lease that was handed over, does so within this time.
const descriptionWait = 100 * time.Millisecond

// inspectSettled inspects key. If the holder has not stored its description yet, it waits briefly
// and inspects again.
func (s *Session) inspectSettled(ctx context.Context, key string) (backend.Inspection, error) {
	seen, err := s.Inspect(ctx, key)
	undescribed := seen.Held && !seen.Revoked && seen.Holder == nil
	if err != nil || !undescribed {
		return seen, err
	}
	if !sleep.For(ctx, descriptionWait) {
		return backend.Inspection{}, fail.WithKey("inspect", key, ctx.Err())
	}
	return s.Inspect(ctx, key)
}

// List returns the locks whose keys begin with prefix and that are held, parked or revoked, by
// any process, sorted by key. The prefix is plain text and may be empty. Like [Session.Inspect],
// List is for an operator: the answer may be outdated when it arrives.
//
// A backend may leave out holds that are less than a second old, and those of other libraries.
// The error is errors.ErrUnsupported if the backend can't list (backend.Lister).
func (s *Session) List(ctx context.Context, prefix string) ([]backend.Listing, error) {
	prefix = strings.Clone(prefix)
	if s.closed() {
		return nil, fail.WithKey("list", prefix, ErrClosed)
	}
	explain := s.queryExplainer(ctx, "list", prefix)
	request := s.leases.Silence.SentNow()
	all, err := s.stack.List(ctx, prefix)
	s.leases.Silence.NoteResult(err)
	return all, explain(err, request)
}
