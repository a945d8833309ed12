package manual_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/fencing"
	"github.com/distmutex/distmutex/internal/testing/redistest"
	"github.com/distmutex/distmutex/mutex"
)

type report struct {
	gate fencing.Gate
	text string
}

func (r *report) write(_ context.Context, token fencing.Token, text string) error {
	return r.gate.Do(token, func() error {
		r.text = text
		return nil
	})
}

// A Lock that times out on a held key must return an error that matches both ErrHeld and
// DeadlineExceeded. The test uses virtual time, since a real deadline could pass before Lock finds
// the key held.
func TestLockTimeoutMatchesErrHeldAndDeadlineExceeded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := memory.New(nil)
		other, _ := mutex.New(b, "report", nil)
		other.Lock(t.Context())
		defer other.Unlock(t.Context())
		m, _ := mutex.New(b, "report", nil)

		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
		defer cancel()
		if err := m.Lock(ctx); !errors.Is(err, mutex.ErrHeld) || !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("Lock: got %v, want ErrHeld and DeadlineExceeded", err)
		}
		if err := m.Unlock(ctx); !errors.Is(err, mutex.ErrNotLocked) {
			t.Errorf("Unlock: got %v, want ErrNotLocked", err)
		}
	})
}

// lockOnOneServer locks on a single server.
func lockOnOneServer(ctx context.Context, url string) error {
	b, err := redis.Open(ctx, nil, url) // "redis://localhost:6379"
	if err != nil {
		return err
	}
	defer b.Close(ctx)

	locks, err := mutex.NewSession(b, nil)
	if err != nil {
		return err
	}
	defer locks.Close(ctx)

	return locks.Mutex("report").Do(ctx, func(context.Context) error { return nil })
}

func TestSnippetLocksOnOneServer(t *testing.T) {
	addrs := redistest.Addrs(redistest.StartStore(t, redistest.Flavours()[0], 1))
	if err := lockOnOneServer(t.Context(), "redis://"+addrs[0]); err != nil {
		t.Error(err)
	}
}

// lockOnQuorum locks on a quorum.
func lockOnQuorum(ctx context.Context, nodes []string) (err error) {
	b, err := redis.OpenQuorum(ctx, nil, nodes...) // redis://r1:6379, redis://r2:6379, …
	if err != nil {
		return err
	}
	defer b.Close(ctx)

	m, err := mutex.New(b, "report", nil)
	if err != nil {
		return err
	}
	return m.Do(ctx, func(context.Context) error { return nil })
}

func TestSnippetLocksOnFiveNodes(t *testing.T) {
	flavour := redistest.Flavours()[0]
	servers := redistest.Start(t, flavour, 5)
	var urls []string
	for _, addr := range redistest.Addrs(servers) {
		urls = append(urls, "redis://"+addr)
	}
	b, err := redis.Open(t.Context(), nil, urls...)
	if err != nil {
		t.Fatal(err)
	}
	defer b.Close(context.Background())
	if err := b.(*redis.Quorum).DeclareNew(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := lockOnQuorum(t.Context(), urls); err != nil {
		t.Errorf("on %s: %v", flavour, err)
	}
}
