package mutex_test

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/mutex"
	"github.com/distmutex/distmutex/retry"
)

// newClosableBackend returns a memory backend whose calls fail with ErrClientClosed once closed is
// set.
func newClosableBackend(closed *atomic.Bool) backend.Backend {
	refuse := func(ctx context.Context, c backend.Call) (backend.Reply, error) {
		// Apply the call anyway, so that the session can't assume that nothing was sent.
		r, err := c.Next(ctx)
		if closed.Load() {
			return backend.Reply{}, backend.ClientClosed(errLinkDown)
		}
		return r, err
	}
	return backend.NewLayer(backend.Hooks{Around: refuse})(memory.New(nil))
}

func TestCloseWithAClosedClientReportsUnreleasedKeys(t *testing.T) {
	stacks := map[string]func(*testing.T, *atomic.Bool) backend.Backend{
		"alone": func(_ *testing.T, closed *atomic.Bool) backend.Backend { return newClosableBackend(closed) },
		"retry": func(_ *testing.T, closed *atomic.Bool) backend.Backend {
			return retry.Middleware(retry.FullJitter(time.Second, time.Second))(newClosableBackend(closed))
		},
		"quorum": func(t *testing.T, closed *atomic.Bool) backend.Backend {
			q, err := quorum.New([]backend.Backend{newClosableBackend(closed), newClosableBackend(closed), newClosableBackend(closed)}, nil)
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { wantNoErr(t, q.Close(context.Background())) })
			return q
		},
	}
	unlockAfter := func(t *testing.T, m *mutex.Leased, closeClient func()) {
		_ = m.Do(t.Context(), func(context.Context) error { closeClient(); return nil })
	}
	unlockBefore := func(t *testing.T, m *mutex.Leased, closeClient func()) {
		wantNoErr(t, mustHold(t, m).Unlock(t.Context()))
		closeClient()
	}
	for name, c := range map[string]struct {
		options mutex.Options
		work    func(t *testing.T, m *mutex.Leased, closeClient func())
	}{
		"a hold":      {work: func(t *testing.T, m *mutex.Leased, closeClient func()) { mustHold(t, m); closeClient() }},
		"an Unlock":   {work: unlockAfter},
		"AsyncUnlock": {mutex.Options{AsyncUnlock: true}, unlockAfter},
		"MinHold":     {mutex.Options{MinHold: 8 * time.Second}, unlockBefore},
		"a late Lock": {work: func(t *testing.T, m *mutex.Leased, closeClient func()) {
			closeClient()
			wantErr(t, m.Lock(t.Context()), backend.ErrClientClosed)
		}},
	} {
		for stack, build := range stacks {
			t.Run(name+"/"+stack, func(t *testing.T) {
				runInBubble(t, func(t *testing.T) {
					var closed atomic.Bool
					c.options.Report = func(string, error) {}
					m, begin := newMutex(t, build(t, &closed), &c.options), time.Now()
					c.work(t, m, func() { synctest.Wait(); closed.Store(true) })
					time.Sleep(2 * time.Second)

					for range 2 {
						err := m.Session().Close(t.Context())
						if !errors.Is(err, backend.ErrClientClosed) || !strings.Contains(err.Error(), `"k"`) {
							t.Errorf("Close = %v; want a closed client and the key", err)
						}
					}
					if took := time.Since(begin) - 2*time.Second; took > time.Second/2 {
						t.Errorf("the work and Close took %v", took)
					}
				})
			})
		}
	}
}

func TestCloseWithAClosedClientIgnoresExpiredLeases(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		var closed atomic.Bool
		m := newMutex(t, newClosableBackend(&closed), nil)
		closed.Store(true)
		wantErr(t, m.Lock(t.Context()), backend.ErrClientClosed)
		time.Sleep(time.Minute)
		wantNoErr(t, m.Session().Close(t.Context()))
	})
}
