package mutex_test

import (
	"context"
	"testing"

	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/mutex"
)

func TestMutexThatHasAskedEndsNoOtherHold(t *testing.T) {
	ctx := context.Background()
	cancelled, cancel := context.WithCancel(ctx)
	cancel()
	for name, ask := range map[string]func(*mutex.RWMutex){
		"Lock":   func(m *mutex.RWMutex) { _, _ = m.Lock(ctx), m.Unlock(ctx) },
		"Do":     func(m *mutex.RWMutex) { _ = m.Do(ctx, doNothing) },
		"Lead":   func(m *mutex.RWMutex) { _ = m.Lead(ctx, doNothing) },
		"RDo":    func(m *mutex.RWMutex) { _ = m.RDo(ctx, doNothing) },
		"With":   func(m *mutex.RWMutex) { _ = m.With(mutex.LockOptions{Label: "x"}).TryDo(ctx, doNothing) },
		"failed": func(m *mutex.RWMutex) { _ = m.TryLock(cancelled) },
	} {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				var told reportLog
				b := memory.New(nil)
				s := newSession(t, b, &mutex.Options{Report: told.report})
				stray, holder := s.RWMutex("k"), s.RWMutex("k")
				ask(stray)
				wantErr(t, stray.Unlock(ctx), mutex.ErrNotLocked)
				told.want(t)

				wantNoErr(t, holder.Lock(ctx))
				wantErr(t, stray.Unlock(ctx), mutex.ErrNotLocked)
				wantErr(t, recoverError(mutex.Locker(ctx, stray).Unlock), mutex.ErrNotLocked)
				wantNoErr(t, holder.Unlock(ctx))
				wantNoErr(t, holder.RLock(ctx))
				wantErr(t, stray.RUnlock(ctx), mutex.ErrNotLocked)
				wantNoErr(t, holder.RUnlock(ctx))
				told.want(t, "another one has the lock", "another one has the lock", "another one has the lock")
				wantKeyFree(t, b)
			})
		})
	}
}

// A fresh mutex can't know which read lock is its caller's. Whichever it ends, all readers can
// still unlock.
func TestReadersThatUnlockByKeyMixWithOthers(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		ctx, b := t.Context(), memory.New(nil)
		s := newSession(t, b, nil)
		first, last := s.RWMutex("k"), s.RWMutex("k")
		for _, m := range []*mutex.RWMutex{first, last, s.RWMutex("k")} {
			wantNoErr(t, m.RLock(ctx))
		}
		for _, m := range []*mutex.RWMutex{s.RWMutex("k"), first, last} {
			wantNoErr(t, m.RUnlock(ctx))
		}
		wantKeyFree(t, b)

		// A mutex keeps no right to unlock by key once the readers of that time have left.
		wantNoErr(t, first.RLock(ctx))
		wantNoErr(t, s.RWMutex("k").RUnlock(ctx))
		wantNoErr(t, last.RLock(ctx))
		wantErr(t, first.RUnlock(ctx), mutex.ErrNotLocked)
	})
}

// In a bubble, all of these holds have the same latest end.
func TestReadersUnlockInAnyOrderThroughTheirOwnAndFreshMutexes(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		b := newDouble()
		s := newSession(t, b, &mutex.Options{Report: func(string, error) {}})
		readers := make([]*mutex.RWMutex, 100)
		for i := range readers {
			readers[i] = s.RWMutex("k")
			wantNoErr(t, readers[i].RLock(t.Context()))
		}
		for n := range readers {
			m := readers[n*37%len(readers)]
			if n >= 50 && n%2 == 0 {
				m = s.RWMutex("k")
			}
			wantErr(t, newMutex(t, b, nil).TryLock(t.Context()), mutex.ErrHeld)
			wantNoErr(t, m.RUnlock(t.Context()))
			if n < 50 {
				wantErr(t, m.RUnlock(t.Context()), mutex.ErrNotLocked)
			}
		}
		wantKeyFree(t, b)
	})
}
