package manual_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/fencing"
	"github.com/distmutex/distmutex/internal/testing/redistest"
	"github.com/distmutex/distmutex/mutex"
	"github.com/distmutex/distmutex/retry"
	"github.com/distmutex/distmutex/telemetry"
)

// This file has the code that follows the first program in the README.

func underLocker(locks *mutex.Session, work func()) {
	var mu sync.Locker = mutex.Locker(context.Background(), locks.Mutex("counter")) // was: var mu sync.Mutex
	mu.Lock()
	defer mu.Unlock()
	work()
}

func TestLockerHoldsTheKey(t *testing.T) {
	s, other := twoSessions(t)
	underLocker(s, func() { wantHeld(t, other, "counter", true) })
	wantHeld(t, other, "counter", false)
}

func saveUnderLock(ctx context.Context, locks *mutex.Session, save func(context.Context, fencing.Token) error) error {
	err := locks.Mutex("report").Do(ctx, func(ctx context.Context) error { // this ctx ends if the lock is lost
		token, _ := fencing.FromContext(ctx) // each holder gets a larger token
		return save(ctx, token)
	})
	return err
}

func onAQuorum(ctx context.Context, urls []string, isNew bool, save func(context.Context, fencing.Token) error) error {
	b, err := redis.OpenQuorum(ctx, nil, urls...) // "redis://r1:6379", "redis://r2:6379", …
	if err != nil {
		return err
	}
	defer b.Close(ctx)

	tel, err := telemetry.New(nil) // uses OpenTelemetry's global providers
	if err != nil {
		return err
	}
	locks, err := mutex.NewSession(backend.Wrap(b,
		retry.Middleware(retry.Limit(retry.FullJitter(20*time.Millisecond, time.Second), 3)), // repeats failed requests
		tel.Middleware, // records spans and metrics
	), nil)
	if err != nil {
		return err
	}
	defer locks.Close(ctx)

	if isNew {
		if err := b.DeclareNew(ctx); err != nil {
			return err
		}
	}
	return saveUnderLock(ctx, locks, save)
}

func TestTokensRiseOnAQuorumWithMiddleware(t *testing.T) {
	var urls []string
	for _, addr := range redistest.Addrs(redistest.Start(t, redistest.Flavours()[0], 3)) {
		urls = append(urls, "redis://"+addr)
	}
	var tokens []fencing.Token
	for _, isNew := range []bool{true, false} {
		err := onAQuorum(t.Context(), urls, isNew, func(_ context.Context, token fencing.Token) error {
			tokens = append(tokens, token)
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	if tokens[0] <= 0 || tokens[1] <= tokens[0] {
		t.Errorf("the tokens are %v, want them to rise", tokens)
	}
}
