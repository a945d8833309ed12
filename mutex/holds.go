package mutex

import (
	"cmp"
	"context"
	"errors"
	"sync"

	"github.com/distmutex/distmutex/backend"
)

// Holds is several locks that are held as one: when one of them is lost, all are. Its
// methods may be called at the same time, and still after its end.
type Holds struct {
	parts []*Hold         // at least one
	lost  context.Context // ends with the first loss, which is its cause
	end   context.CancelCauseFunc
}

func newHolds() *Holds {
	hs := &Holds{}
	hs.lost, hs.end = context.WithCancelCause(context.Background())
	return hs
}

// Token is the token of the hold of one key. It is zero if the backend does not fence,
// or the key is not among those locked.
func (hs *Holds) Token(key string) backend.Token {
	for _, h := range hs.parts {
		if h.Key() == key {
			return h.Token()
		}
	}
	return 0
}

// Err is nil while they last, and after an Unlock in time. Once they are lost, it is the
// *LostError of the lock that was lost first.
func (hs *Holds) Err() error {
	for _, h := range hs.parts {
		if err := h.Err(); err != nil {
			return firstLoss(err)
		}
	}
	return nil
}

// Lost returns a channel that is closed when they are lost, as Hold.Lost.
func (hs *Holds) Lost() <-chan struct{} {
	_ = hs.Err() // notices what is over by now
	return hs.lost.Done()
}

// Context returns a copy of ctx that ends with the holds, as Hold.Context. It carries no
// token for fencing.FromContext, since each key has its own: see Token.
func (hs *Holds) Context(ctx context.Context) (hctx context.Context, cancel context.CancelFunc) {
	hctx, end := context.WithCancelCause(withHold(ctx, nil))
	for _, h := range hs.parts {
		h.attach(hctx, func(why error) { end(firstLoss(why)) })
	}
	return hctx, func() {
		for _, h := range hs.parts {
			h.detach(hctx)
		}
		end(nil)
	}
}

// Unlock ends the holds and releases the locks, as Hold.Unlock does, all at a time. It can
// be called again while the outcome of one is unknown.
func (hs *Holds) Unlock(ctx context.Context) error {
	errs := make([]error, len(hs.parts))
	var all sync.WaitGroup
	for i, h := range hs.parts[1:] {
		all.Go(func() { errs[i+1] = h.Unlock(ctx) })
	}
	errs[0] = hs.parts[0].Unlock(ctx)
	all.Wait()
	var loss error
	var failed []error
	for _, err := range errs {
		if errors.Is(err, ErrLost) {
			loss = cmp.Or(loss, firstLoss(err))
		} else if err != nil {
			failed = append(failed, err)
		}
	}
	if loss != nil {
		hs.end(loss)
		failed = append(failed, loss)
	}
	if len(failed) == 0 {
		return nil
	}
	return oneLine(failed)
}

func (hs *Holds) retryInBackground(ctx context.Context) {
	for _, h := range hs.parts {
		h.retryInBackground(ctx)
	}
}

// noticeLoss is told how one of the locks ended.
func (hs *Holds) noticeLoss(why error) {
	if errors.Is(why, ErrLost) {
		hs.end(why)
	}
}

// loseAll ends the others when one was lost. They stay locked until Unlock, or the end of
// their terms: the caller may still be at work.
func (hs *Holds) loseAll() {
	for _, h := range hs.parts {
		h.mu.Lock()
		now := h.s.clock.now()
		h.checkExpiry(now)
		h.lose(now.at, Together, context.Cause(hs.lost))
		h.unlockAndReport()
	}
}

// firstLoss is the loss by which all others came.
func firstLoss(err error) error {
	var lost *LostError
	if errors.As(err, &lost) && lost.Reason == Together {
		return lost.Err
	}
	return err
}
