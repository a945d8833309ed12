package migrating

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/redistest"
	"github.com/distmutex/distmutex/mutex"
)

const name = "order-17"

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func errorOf[T any](_ T, err error) error { return err }

func wantError(t *testing.T, want, got error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func newSession(t *testing.T, b backend.Backend, o *mutex.Options) *mutex.Session {
	locks := must(mutex.NewSession(b, o))
	t.Cleanup(func() {
		wantError(t, nil, locks.Close(context.Background()))
		wantError(t, nil, backend.Close(context.Background(), b))
	})
	return locks
}

func inBubble(t *testing.T, test func(t *testing.T, ctx context.Context, locks *mutex.Session, m *mutex.Leased)) {
	synctest.Test(t, func(t *testing.T) {
		report := func(_ string, err error) { t.Log(err) }
		locks := newSession(t, memory.New(nil), &mutex.Options{TTL: 8 * time.Second, RenewEvery: time.Second, MaxHold: time.Minute, Report: report})
		test(t, t.Context(), locks, locks.Mutex(name))
	})
}

func TestConnecting(t *testing.T) {
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		ctx, servers := t.Context(), redistest.Start(t, f, 4)
		client, url := servers[0].DeclareNew().Client(), "redis://"+servers[0].Addr
		clients := []goredis.UniversalClient{servers[1].Client(), servers[2].Client(), servers[3].Client()}
		quorum := must(redis.NewQuorum(clients, nil))
		wantError(t, nil, quorum.DeclareNew(ctx))
		for _, b := range []backend.Backend{quorum, must(redis.New(client, nil)), must(redis.Open(ctx, nil, url))} {
			h := must(newSession(t, b, nil).Mutex(name).Hold(ctx))
			wantError(t, nil, h.Unlock(ctx))
		}
	})
}

func TestRepeatedUnlockLeavesTheNextHoldAlone(t *testing.T) {
	inBubble(t, func(t *testing.T, ctx context.Context, _ *mutex.Session, m *mutex.Leased) {
		h := must(m.Hold(ctx))
		wantError(t, mutex.ErrHeld, errorOf(m.TryHold(ctx)))
		wantError(t, nil, h.Unlock(ctx))
		next := must(m.TryHold(ctx))
		defer next.Unlock(ctx)
		wantError(t, nil, h.Unlock(ctx))
		wantError(t, mutex.ErrHeld, errorOf(m.TryHold(ctx)))
		if h.Token() >= next.Token() {
			t.Error("the later token is not the larger")
		}
	})
}

func TestRenewalsEndAtTheLimit(t *testing.T) {
	inBubble(t, func(t *testing.T, ctx context.Context, _ *mutex.Session, m *mutex.Leased) {
		began := time.Now()
		h := must(m.Hold(ctx))
		held, cancel := h.Context(ctx)
		defer cancel()
		<-h.Lost()
		<-held.Done()
		if got := h.Until().Sub(began).Round(time.Second); got != time.Minute {
			t.Errorf("the hold lasted %v, want a minute", got)
		}
		wantError(t, mutex.ErrLost, h.Unlock(ctx))
	})
}

func TestKeyStaysLockedAfterTheWork(t *testing.T) {
	inBubble(t, func(t *testing.T, ctx context.Context, _ *mutex.Session, m *mutex.Leased) {
		h := must(m.With(mutex.LockOptions{MinHold: time.Hour}).Hold(ctx))
		wantError(t, nil, h.Unlock(ctx))
		time.Sleep(59 * time.Minute)
		wantError(t, mutex.ErrHeld, errorOf(m.TryHold(ctx)))
	})
}

func TestHoldCanBeExportedAndImported(t *testing.T) {
	inBubble(t, func(t *testing.T, ctx context.Context, locks *mutex.Session, m *mutex.Leased) {
		h := must(m.Hold(ctx))
		credential, _, err := h.Export(ctx, time.Minute)
		wantError(t, nil, errors.Join(err, h.Unlock(ctx)))
		wantError(t, nil, must(locks.Import(ctx, credential)).Unlock(ctx))
	})
}

func TestLockIsTakenByForce(t *testing.T) {
	inBubble(t, func(t *testing.T, ctx context.Context, locks *mutex.Session, m *mutex.Leased) {
		h := must(m.Hold(ctx))
		wantError(t, nil, locks.Revoke(ctx, name, h.Token()))
		wantError(t, mutex.ErrLost, h.Unlock(ctx))
		wantError(t, nil, must(m.Hold(ctx)).Unlock(ctx))
	})
}

func TestGroupsAndReadersExcludeAWriter(t *testing.T) {
	inBubble(t, func(t *testing.T, ctx context.Context, locks *mutex.Session, m *mutex.Leased) {
		keys := []string{name, "order-18"}
		all := must(locks.All(keys...).TryHold(ctx))
		wantError(t, mutex.ErrHeld, errorOf(m.TryHold(ctx)))
		wantError(t, nil, all.Unlock(ctx))
		for range 2 {
			defer must(locks.RWMutex(name).RHold(ctx)).Unlock(ctx)
		}
		wantError(t, mutex.ErrHeld, errorOf(m.TryHold(ctx)))
	})
}
