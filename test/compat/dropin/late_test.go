package dropin

import (
	"errors"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/adapters/redsync"
	pool "github.com/distmutex/distmutex/adapters/redsync/redis/goredis/v9"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// pollingClient hides its client from the adapter in an unexported field. The adapter then only
// polls, and no release notification makes it retry early.
type pollingClient struct{ unexportedClient }

type unexportedClient interface{ goredis.UniversalClient }

// lockWithDelayedRequest calls Lock through a proxy that holds back the first request that contains
// match. Another mutex holds the key during the first try. After that try the key is freed, and
// afterFirstTry is called with a function that delivers the held-back request.
func lockWithDelayedRequest(t *testing.T, s *redistest.Server, match string, afterFirstTry func(deliver func() bool)) *redsync.Mutex {
	t.Helper()
	holder := newRedsync([]*redistest.Server{s}).NewMutex("k", redsync.WithExpiry(time.Hour))
	if err := holder.Lock(); err != nil {
		t.Fatal(err)
	}
	p := redistest.NewProxy(t, s.Addr)
	deliver := p.KeepBack(match)
	pause := redsync.WithRetryDelayFunc(func(tries int) time.Duration {
		if tries == 1 {
			must(holder.Unlock())
			afterFirstTry(deliver)
		}
		return time.Millisecond
	})
	rs := redsync.New(pool.NewPool(pollingClient{redistest.NewClient(t, p.Addr)}))
	m := rs.NewMutex("k", redsync.WithExpiry(time.Hour), pause)
	if err := m.Lock(); err != nil {
		t.Fatal(err)
	}
	return m
}

func TestDelayedRollbackDoesNotFreeALaterAttemptsLock(t *testing.T) {
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		var deliverUndo func() bool
		m := lockWithDelayedRequest(t, redistest.Start(t, f, 1)[0], "evalsha", func(deliver func() bool) { deliverUndo = deliver })
		if !deliverUndo() {
			t.Fatal("no undo was kept back")
		}
		if ok, err := m.Unlock(); !ok {
			t.Errorf("the undo of the first try has freed the lock: %v", err)
		}
	})
}

// The first attempt's SET reaches the server late, and sets the key. Lock must delete the key, or
// all its retries would be refused until the key expired.
func TestRollbackRemovesADelayedGrantOfAnEarlierAttempt(t *testing.T) {
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		s := redistest.Start(t, f, 1)[0]
		m := lockWithDelayedRequest(t, s, "\r\nnx\r\n", func(deliver func() bool) {
			if !deliver() {
				t.Error("no try was kept back")
			}
		})
		if stored := s.Look().Get(t.Context(), "k").Val(); stored != m.Value() {
			t.Errorf("the server has %q, want the mutex's value %q", stored, m.Value())
		}
	})
}

// On a quorum, a minority of the servers may still have the value from an earlier attempt. Extend
// must replace it with the current value. A single server represents that minority here.
func TestExtendReplacesTheValueOfAnEarlierTry(t *testing.T) {
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		s := redistest.Start(t, f, 1)[0]
		var deliverTry func() bool
		m := lockWithDelayedRequest(t, s, "\r\nnx\r\n", func(deliver func() bool) { deliverTry = deliver })
		s.Look().Del(t.Context(), "k")
		if !deliverTry() {
			t.Fatal("no try was kept back")
		}
		_, err := m.Extend()
		if stored := s.Look().Get(t.Context(), "k").Val(); err != nil || stored != m.Value() {
			t.Errorf("got %v and the stored value %q, want %q", err, stored, m.Value())
		}
	})
}

func TestUnlockRefusesAValueThatMatchesOnlyByPrefix(t *testing.T) {
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		servers := redistest.Start(t, f, 1)
		m := newRedsync(servers).NewMutex("k", redsync.WithExpiry(time.Hour))
		if err := m.Lock(); err != nil {
			t.Fatal(err)
		}
		servers[0].Look().Append(t.Context(), "k", "-other")
		if _, err := m.Unlock(); !errors.As(err, new(*redsync.ErrTaken)) {
			t.Errorf("got %v, want an ErrTaken", err)
		}
	})
}
