package mutex_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/mutex"
	"github.com/distmutex/distmutex/mutex/mutextest"
)

func wantNotSkipped(t *testing.T, err error, want ...error) {
	t.Helper()
	if wantErr(t, err, want...); errors.Is(err, mutex.ErrSkipped) {
		t.Errorf("got %q, which matches ErrSkipped", err)
	}
}

// mustBeSkipped returns the error of a TryDo for a key that another session of store holds.
func mustBeSkipped(t *testing.T, store *mutextest.Store) error {
	t.Helper()
	wantNoErr(t, store.Session(nil).Mutex("held").Lock(t.Context()))
	err := store.Session(nil).Mutex("held").TryDo(t.Context(), nil)
	wantErr(t, err, mutex.ErrSkipped)
	return err
}

func TestRefusedTryDoIsSkippedAndKeepsItsError(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		store := mutextest.New(t)
		holder := store.Session(nil)
		wantNoErr(t, holder.Mutex("k").Lock(t.Context()))
		for _, s := range []*mutex.Session{holder, store.Session(nil)} {
			m := s.RWMutex("k")
			for _, c := range []struct{ got, refusal error }{
				{m.TryDo(t.Context(), nil), m.TryLock(t.Context())},
				{m.TryRDo(t.Context(), nil), m.TryRLock(t.Context())},
			} {
				wantErr(t, c.got, mutex.ErrSkipped, mutex.ErrHeld)
				wantNotSkipped(t, c.refusal, mutex.ErrHeld)
				if e, ok := errors.AsType[*backend.Error](c.got); !ok || e.Key != "k" || c.got.Error() != c.refusal.Error() {
					t.Errorf("got %q, want a *backend.Error with the text %q", c.got, c.refusal)
				}
			}
		}
	})
}

func TestTryDoThatHasRunIsNeverSkipped(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		store := mutextest.New(t)
		nested := fmt.Errorf("step 2: %w", mustBeSkipped(t, store))
		fail := func(context.Context) error { return nested }
		m := store.Session(nil).RWMutex("k")
		for _, err := range []error{m.TryDo(t.Context(), fail), m.TryRDo(t.Context(), fail)} {
			if wantNotSkipped(t, err, nested, mutex.ErrHeld); err.Error() != nested.Error() {
				t.Errorf("got %q, want %q", err, nested)
			}
		}
		if err := m.Do(t.Context(), fail); err != nested {
			t.Errorf("Do returned %#v, want the function's error unchanged", err)
		}
		if err := m.TryDo(t.Context(), func(context.Context) error { return errLinkDown }); err != errLinkDown {
			t.Errorf("TryDo returned %#v, want an ordinary error unchanged", err)
		}

		wantNotSkipped(t, m.TryDo(t.Context(), func(ctx context.Context) error {
			store.Lose("k")
			<-ctx.Done()
			return nested
		}), nested, mutex.ErrLost)
	})
}

// An errgroup cancels its context with the first error of a sibling.
func TestTryDoWhoseContextHasEndedIsNotSkipped(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		store := mutextest.New(t)
		for _, cause := range []error{mustBeSkipped(t, store), mutex.ErrHeld} {
			ctx, cancel := context.WithCancelCause(t.Context())
			cancel(cause)
			m := store.Session(nil).RWMutex("free")
			wantNotSkipped(t, m.TryDo(ctx, nil), context.Canceled)
			wantNotSkipped(t, m.TryRDo(ctx, nil), context.Canceled)
		}
	})
}

// The second reader waits for the first, which waits for the store. Nobody holds the lock.
func TestTryRDoThatIsCutShortBehindAReaderIsNotSkipped(t *testing.T) {
	for want, o := range map[error]mutex.LockOptions{
		context.DeadlineExceeded: {MaxWait: 100 * ms},
		mutex.ErrClosed:          {},
	} {
		runInBubble(t, func(t *testing.T) {
			s := newSession(t, newSilentStore(), nil)
			go s.RWMutex("k").TryRDo(t.Context(), nil)
			time.AfterFunc(200*ms, func() { _ = s.Close(context.Background()) })
			time.Sleep(ms)
			wantNotSkipped(t, s.RWMutex("k").With(o).TryRDo(t.Context(), nil), want)
		})
	}
}
