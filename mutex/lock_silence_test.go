package mutex_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/mutex"
)

func TestLocalWaiterGetsErrUnavailableIfTheServerIsSilentForASecond(t *testing.T) {
	for name, c := range map[string]struct {
		missedKey string
		misses    int           // the number of calls that miss a deadline of 300 ms
		pause     time.Duration // the pause after the missed deadlines
		answered  bool          // a Lock succeeds after the pause
		asking    time.Duration // how long the goroutine ahead has waited
		wantHeld  bool
	}{
		"one long request":      {asking: time.Second},
		"many short requests":   {missedKey: "k", misses: 4},
		"one missed deadline":   {missedKey: "k", misses: 1, pause: 900 * ms, wantHeld: true},
		"misses of another key": {missedKey: "other", misses: 4, wantHeld: true},
		"misses long ago":       {missedKey: "k", misses: 4, pause: 2 * time.Second, wantHeld: true},
		"an answer since":       {missedKey: "k", misses: 4, answered: true, wantHeld: true},
	} {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				n := newDouble()
				n.OnAcquire(silentAcquire)
				s := newSession(t, n, nil)
				defer s.Close(t.Context())
				within := func(d time.Duration) context.Context {
					ctx, cancel := context.WithTimeout(t.Context(), d)
					t.Cleanup(cancel)
					return ctx
				}
				noWork := func(context.Context) error { return nil }
				m := s.Mutex("k")

				for range c.misses {
					wantErr(t, s.Mutex(c.missedKey).TryDo(within(300*ms), noWork), context.DeadlineExceeded)
				}
				time.Sleep(c.pause)
				if c.answered {
					n.OnAcquire(n.Inner.Acquire)
					wantNoErr(t, m.Do(t.Context(), noWork))
					n.OnAcquire(silentAcquire)
				}
				go m.TryDo(t.Context(), noWork)
				synctest.Wait()
				time.Sleep(c.asking)

				for _, err := range []error{m.TryDo(t.Context(), noWork), m.Lock(within(10 * ms))} {
					if errors.Is(err, mutex.ErrHeld) != c.wantHeld || errors.Is(err, backend.ErrUnavailable) == c.wantHeld {
						t.Errorf("got %v; want ErrHeld in place of ErrUnavailable: %v", err, c.wantHeld)
					}
				}
			})
		})
	}
}

func TestLockThatOutlastsItsPatienceNamesTheSilentNode(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		n.OnAcquire(func(ctx context.Context, l backend.Lease) (backend.Lease, error) {
			<-ctx.Done()
			return backend.Lease{}, &backend.Error{Op: "acquire", Key: l.Key, Node: "db", Err: ctx.Err()}
		})
		const want = `acquire "k": db: unavailable: no answer for 45s`
		if err := newMutex(t, n, nil).Lock(t.Context()); err == nil || err.Error() != want {
			t.Errorf("got %v, want %s", err, want)
		}
	})
}

func TestOldFailureDoesNotHideTheSilenceAfterIt(t *testing.T) {
	for name, waitFor45s := range map[string]func(context.Context, *mutex.Leased) error{
		"one long call": func(ctx context.Context, m *mutex.Leased) error { return m.Lock(ctx) },
		"many short calls": func(ctx context.Context, m *mutex.Leased) (err error) {
			for range 90 {
				ctx, cancel := context.WithTimeout(ctx, 500*ms)
				err = m.TryDo(ctx, doNothing)
				cancel()
			}
			return err
		},
	} {
		runInBubble(t, func(t *testing.T) {
			n := newDouble()
			n.OnAcquire(func(context.Context, backend.Lease) (backend.Lease, error) {
				n.OnAcquire(silentAcquire)
				return backend.Lease{}, backend.Unavailable(errors.New("LOADING"))
			})
			const want = "no answer for 45s; before that: unavailable: LOADING"
			if err := waitFor45s(t.Context(), newMutex(t, n, nil)); err == nil || !strings.HasSuffix(err.Error(), want) {
				t.Errorf("%s: got %v, want the ending %s", name, err, want)
			}
		})
	}
}
