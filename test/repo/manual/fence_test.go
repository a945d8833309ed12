package manual_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/adapters/gocronlock"
	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/fencing"
	"github.com/distmutex/distmutex/internal/testing/redistest"
	"github.com/distmutex/distmutex/mutex"
)

func tokenOf(ctx context.Context, b backend.Backend, client *goredis.Client) (token fencing.Token, err error) {
	tokens, err := redis.NewTokens(client)
	if err != nil {
		return 0, err
	}
	fenced := backend.Wrap(b, fencing.Middleware(tokens))

	m, err := mutex.New(fenced, "report", nil)
	if err != nil {
		return 0, err
	}
	err = m.Do(ctx, func(ctx context.Context) error {
		token, _ = fencing.FromContext(ctx)
		return nil
	})
	return token, err
}

func TestSharedTokenSourceRisesAcrossBackends(t *testing.T) {
	client := redistest.Start(t, redistest.Flavours()[0], 1)[0].Client()
	first, err := tokenOf(t.Context(), memory.New(nil), client)
	second, err2 := tokenOf(t.Context(), memory.New(nil), client)
	if err != nil || err2 != nil || first <= 0 || second <= first {
		t.Errorf("tokens %d, %v and %d, %v; want them to rise from one backend to the next", first, err, second, err2)
	}
}

// Each way of locking must provide its token where the table in doc/fencing.md says, and the other
// ways of reading a token must return 0.
func TestEachWayOfLockingGivesItsTokenAsDocumented(t *testing.T) {
	ctx := t.Context()
	s, err := mutex.NewSession(memory.New(nil), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close(ctx)
	check := func(way string, right fencing.Token, wrong ...fencing.Token) {
		t.Helper()
		if right <= 0 || slices.ContainsFunc(wrong, func(token fencing.Token) bool { return token != 0 }) {
			t.Errorf("%s: got the token %d, and %d in other ways; want a token, and 0", way, right, wrong)
		}
	}
	fromContext := func(ctx context.Context) fencing.Token {
		token, _ := fencing.FromContext(ctx)
		return token
	}
	m := s.Mutex("report")
	within := func(ctx context.Context) error {
		check("Do", fromContext(ctx), m.Current().Token())
		return nil
	}
	err = errors.Join(m.Do(ctx, within), m.TryDo(ctx, within), m.Lead(ctx, within))

	err = errors.Join(err, m.Lock(ctx))
	check("Lock", m.Current().Token(), fromContext(ctx))

	h, holdErr := s.Mutex("held").Hold(ctx)
	check("Hold", h.Token(), s.Mutex("held").Current().Token())

	groupErr := s.All("a", "b").Do(ctx, func(ctx context.Context, hs *mutex.Holds) error {
		check("All", hs.Token("b"), fromContext(ctx))
		return nil
	})
	slotErr := s.Semaphore("pool", 1).Do(ctx, 1, func(ctx context.Context) error {
		check("Semaphore", mutex.HoldsFromContext(ctx).Token("pool#0"), fromContext(ctx))
		return nil
	})

	_, jobErr := gocronlock.NewLocker[gocronlock.Lock](s).With(mutex.LockOptions{MinHold: time.Millisecond}).Lock(ctx, "job")
	check("gocron", s.Mutex("job").Current().Token())
	if err := errors.Join(err, holdErr, groupErr, slotErr, jobErr); err != nil {
		t.Error(err)
	}
}
