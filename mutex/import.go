package mutex

import (
	"context"
	"errors"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/sleep"
)

// Import takes over the hold that another process has exported, and returns it with a larger
// token: so a resource that checks tokens refuses what the other process still writes.
// Options.MaxHold counts anew.
//
// It does not wait for other holders, of this session either. A credential is good once, and
// until the time that Export said. After that the error is ErrLost: then the lock is free, or
// another's. After other errors Import can be called again, which may find that an earlier
// call has used the credential up.
func (s *Session) Import(ctx context.Context, c Credential) (h *Hold, err error) {
	from, err := c.lease(s.opts.TTL)
	if err != nil {
		return nil, err
	}
	if !s.startWork() {
		return nil, withKey("import", from.Key, ErrClosed)
	}
	defer s.finishWork()
	ctx, end := s.observe(ctx, Event{Op: OpLock, Key: from.Key, Try: true})
	defer func() { end(err) }()
	err = errUnknown // if the backend panics
	call := lockCall{request: request{key: from.Key, try: true}, s: s, ctx: ctx}
	call.want = backend.Lease{Key: from.Key, Owner: newOwner(), TTL: s.opts.TTL}
	call.gate = s.ownGate(call.want.Owner)
	defer func() {
		if h == nil {
			call.leaveGate()
		}
	}()
	h, err = call.takeFrom(from)
	if err == nil {
		return h, nil
	}
	if call.needsRelease() {
		s.releaseLater(ctx, call.want, nil)
	}
	return nil, call.callerError(err)
}

// ownGate is a gate for one hold that did not pass that of its key. No key has a NUL byte.
func (s *Session) ownGate(owner string) *gate {
	s.mu.Lock()
	defer s.mu.Unlock()
	g := &gate{key: "\x00" + owner, refs: 1, shut: true}
	s.gates[g.key] = g
	return g
}

// takeFrom has the backend make want's owner the holder, in place of another. A call that got
// no answer is repeated while its term is worth it.
func (c *lockCall) takeFrom(from backend.Lease) (*Hold, error) {
	ctx := c.untilClosed()
	defer ctx.Cancel(nil)
	c.startTerm()
	for pause := 5 * time.Millisecond; ; pause = min(2*pause, 250*time.Millisecond) {
		if err := c.cancelled(); err != nil {
			return nil, err
		}
		got, err := backend.Transfer(ctx, c.s.backend, from, c.want)
		if err == nil {
			return c.acceptGrant(ctx, c.termOf(got))
		}
		if backend.IsDefinite(err) || errors.Is(err, errors.ErrUnsupported) {
			return nil, err
		}
		if !backend.Unsent(err) {
			c.state = noAnswer
		}
		if !errors.Is(err, backend.ErrUnavailable) || !c.worthResending() || !sleep.For(ctx, pause) {
			return nil, err
		}
	}
}
