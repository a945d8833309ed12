package lease

import (
	"context"
	"errors"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/errmask"
	"github.com/distmutex/distmutex/mutex/internal/fail"
)

// awaitTurn waits until no call is in progress, so that a release never overtakes a renewal. It fails only
// if ctx ends first.
func (k *Keeper) awaitTurn(ctx context.Context) error {
	for k.calling {
		if k.returned == nil {
			k.returned = make(chan struct{})
		}
		returned := k.returned
		k.withoutLock(func() {
			select {
			case <-returned:
			case <-ctx.Done():
			}
		})
		if k.calling && ctx.Err() != nil {
			return ctx.Err()
		}
	}
	return nil
}

// call runs send as the only call in progress, with the context bound and with mu unlocked. If the
// observer knows s, which may be nil, it sees the call as an op of s.
func (k *Keeper) call(ctx, bound context.Context, op Op, s *Section, send func(context.Context) error) (err error) {
	var e Event
	observed := s != nil && s.link != nil
	if observed {
		e = s.event(op)
	}

	k.beginCall()
	defer k.endCall()

	sendCtx := bound
	if observed {
		var end func(error)
		sendCtx, end = k.pool.cfg.Observe(bound, e)
		err = fail.ErrUnknown // the outcome if the backend panics
		defer func() { end(err) }()
	}
	err = send(sendCtx)
	if !answered(err) && bound.Err() != nil {
		return fail.Unanswered(ctx, string(op), k.key, err)
	}
	return fail.WithKey(string(op), k.key, errmask.Context(err))
}

// beginCall takes the turn, and unlocks mu.
func (k *Keeper) beginCall() {
	k.calling = true
	k.mu.Unlock()
}

// endCall locks mu again, and wakes the goroutines in awaitTurn.
func (k *Keeper) endCall() {
	k.mu.Lock()
	k.calling = false
	if k.returned != nil {
		close(k.returned)
		k.returned = nil
	}
}

// withResends makes an attempt for a caller who waits for the result, and repeats it once or twice if
// it got no answer.
func (k *Keeper) withResends(ctx context.Context, attempt func() error) error {
	owner := k.term.Lease.Owner
	for n := 1; ; n++ {
		sent := time.Now()
		err := attempt()
		if err == nil || !k.pool.cfg.Resend {
			return err
		}
		var again bool
		k.withoutLock(func() { again = fail.PauseBeforeResend(ctx, err, n, owner, time.Since(sent)) })
		if !again {
			return err
		}
	}
}

// answered reports whether the outcome of a call for a granted lease is known.
func answered(err error) bool { return err == nil || errors.Is(err, backend.ErrLost) }
