package move

import (
	"context"
	"errors"
	"time"

	"github.com/distmutex/distmutex/backend"
)

// oldStore and newStore are the indexes of Backend.stores.
const (
	noStore = iota - 1
	oldStore
	newStore
)

// surveyTimeout is the time after which a silent store counts as down.
const surveyTimeout = time.Second

// keySurvey is the state of one key in both stores. It is used only to choose which store to ask
// first, so mutual exclusion does not depend on it. If a store does not support Inspect, the survey
// shows the key as free there.
type keySurvey [2]storeView

type storeView struct {
	backend.Inspection
	down bool
}

func (v storeView) busy() bool { return v.Held || v.Waiting > 0 }

// surveyKey inspects key in both stores. If a store was down the last time and is still down,
// surveyKey skips the other store, whose answer would not change the result.
func (b *Backend) surveyKey(ctx context.Context, key string) (s keySurvey) {
	for i := range b.stores {
		if b.wasDown[i].Load() && b.viewStore(ctx, i, key).down {
			s[i].down = true
			return s
		}
	}
	b.callBoth(func(i int, _ memberStore) error {
		s[i] = b.viewStore(ctx, i, key)
		return nil
	})
	return s
}

func (b *Backend) viewStore(ctx context.Context, store int, key string) storeView {
	ctx, cancel := context.WithTimeout(ctx, surveyTimeout)
	defer cancel()
	seen, err := b.stores[store].Inspect(ctx, key)
	down := errors.Is(err, backend.ErrUnavailable) || errors.Is(err, context.DeadlineExceeded)
	b.wasDown[store].Store(down)
	seen.Waiting = max(seen.Waiting, 0) // not every store can count its waiters
	return storeView{seen, down}
}

// storeToAskFirst returns the store that is more likely to refuse the caller. If the other store
// were asked first, the caller would hold the key there until the refusal, and needlessly block
// other processes.
//
// For a free key it returns the old store, so that two callers can't get one store each.
func (s keySurvey) storeToAskFirst() int {
	from := s[oldStore]
	to := s[newStore]
	newIsBusier := to.Held && !from.Held || to.Waiting > from.Waiting
	if !from.down && (to.down || newIsBusier) {
		return newStore
	}
	return oldStore
}

// storeToWaitIn returns the store in which the caller should queue. If one store granted the
// caller's last Wait and the caller has to wait again, the other store must have refused it, so it
// queues in that other store. Without this rule, all waiters could keep joining the longer queue,
// and pass the key around in that store forever.
func (s keySurvey) storeToWaitIn(lastGranter int) int {
	if lastGranter != noStore && s[1-lastGranter].busy() && !s[lastGranter].down {
		return 1 - lastGranter
	}
	return s.storeToAskFirst()
}
