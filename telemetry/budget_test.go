package telemetry_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"go.opentelemetry.io/otel/attribute"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/internal/spanbudget"
	"github.com/distmutex/distmutex/mutex"
)

const (
	maxSpans = 400 // of one call, as the package comment says
	manyKeys = 450
)

func keysUpTo(n int) (keys []string) {
	for i := range n {
		keys = append(keys, fmt.Sprintf("item/%03d", i))
	}
	return keys
}

// wantFewSpans fails the test if call, with what it leaves to the background, starts no span or too many.
func (r *rig) wantFewSpans(name string, call func()) {
	r.t.Helper()
	before := len(r.spans.Started())
	call()
	synctest.Wait()
	if n := len(r.spans.Started()) - before; n == 0 || n >= maxSpans {
		r.t.Errorf("%s has made %d spans, want 1 to %d", name, n, maxSpans-1)
	}
}

func (r *rig) wantNoErr(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

// endedFor returns the ended spans of a key that have the name.
func (r *rig) endedFor(name, key string) []sdktrace.ReadOnlySpan {
	return slices.DeleteFunc(r.spans.Ended(), func(s sdktrace.ReadOnlySpan) bool {
		return s.Name() != name || !slices.Contains(s.Attributes(), attribute.String("distmutex.key", key))
	})
}

// aloneAndOnQuorum runs f with a session that renews, on one server and on three measured nodes.
func aloneAndOnQuorum(t *testing.T, f func(t *testing.T, r *rig)) {
	for name, nodes := range map[string]int{"alone": 0, "quorum": 3} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, nil)
				var b backend.Backend = memory.New(nil)
				if nodes > 0 {
					var measured []backend.Backend
					for range nodes {
						measured = append(measured, r.tel.Middleware(memory.New(nil)))
					}
					q, err := quorum.New(measured, nil)
					r.wantNoErr(err)
					defer q.Close(t.Context())
					b = q
				}
				r.use(r.tel.Middleware(b), &mutex.Options{TTL: ttl})
				defer r.session.Close(t.Context())
				f(t, r)
			})
		})
	}
}

func TestManyKeysMakeFewSpans(t *testing.T) {
	for name, lock := range map[string]func(context.Context, *mutex.Session) (*mutex.Holds, error){
		"All": func(ctx context.Context, s *mutex.Session) (*mutex.Holds, error) {
			return s.All(keysUpTo(manyKeys)...).Hold(ctx)
		},
		"semaphore": func(ctx context.Context, s *mutex.Session) (*mutex.Holds, error) {
			return s.Semaphore("pool", manyKeys).Acquire(ctx, manyKeys)
		},
	} {
		t.Run(name, func(t *testing.T) {
			aloneAndOnQuorum(t, func(t *testing.T, r *rig) {
				var hs *mutex.Holds
				r.wantFewSpans("the Lock", func() {
					var err error
					hs, err = lock(t.Context(), r.session)
					r.wantNoErr(err)
				})
				r.wantFewSpans("Renew", func() { r.wantNoErr(hs.Renew(t.Context())) })
				r.wantFewSpans("a round of renewals", func() { time.Sleep(ttl / 2) })
				r.wantFewSpans("Unlock", func() { r.wantNoErr(hs.Unlock(t.Context())) })
			})
		})
	}
}

func TestCloseOfManyHoldsMakesFewSpans(t *testing.T) {
	aloneAndOnQuorum(t, func(t *testing.T, r *rig) {
		for _, key := range keysUpTo(manyKeys) {
			r.wantNoErr(r.session.Mutex(key).Lock(t.Context()))
		}
		synctest.Wait()
		r.wantFewSpans("Close", func() { r.wantNoErr(r.session.Close(t.Context())) })
	})
}

func TestLongLockMakesFewSpansAndKeepsItsHold(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, nil)
		r.use(r.tel.Middleware(r.server.Double), &mutex.Options{TTL: ttl}) // without Wait, it polls
		r.elsewhere(10 * time.Minute)
		r.wantFewSpans("Lock", func() { r.wantNoErr(r.m.Lock(t.Context())) })
		time.Sleep(ttl / 2)
		r.wantNoErr(r.m.Unlock(t.Context()))

		want := map[string]int{"acquire attempt": spanbudget.MaxCalls, "wait": 1, "hold lock": 1, "renew lock": 1, "release lock": 1}
		for name, n := range want {
			if got := len(r.endedFor(name, "k")); got != n {
				t.Errorf("got %d spans %q, want %d", got, name, n)
			}
		}
		attempts := attribute.Int("distmutex.attempts", len(r.server.owners()))
		if got := r.endedFor("acquire lock", "k")[0].Attributes(); !slices.Contains(got, attempts) {
			t.Errorf("got %v, want %v", got, attempts)
		}
	})
}

func TestReleasesThatKeepFailingMakeFewSpans(t *testing.T) {
	bubble(t, nil, func(t *testing.T, r *rig) {
		r.server.OnRelease(func(context.Context, backend.Lease) error { return errors.New("refused") })
		err := r.session.All(keysUpTo(100)...).Do(t.Context(), func(context.Context, *mutex.Holds) error { return nil })
		if err == nil {
			t.Error("the releases have succeeded")
		}
		r.wantFewSpans("the background", func() { time.Sleep(2 * ttl) })
	})
}

func TestKeyBeyondTheLimitIsShownIfItWaitsOrFails(t *testing.T) {
	bubble(t, nil, func(t *testing.T, r *rig) {
		keys := keysUpTo(spanbudget.MaxKeys + 3)
		free, busy, stuck := keys[spanbudget.MaxKeys], keys[spanbudget.MaxKeys+1], keys[spanbudget.MaxKeys+2]
		for key, d := range map[string]time.Duration{busy: time.Second, stuck: time.Hour} {
			_, err := r.server.Inner.Acquire(t.Context(), backend.Lease{Key: key, Owner: "another", TTL: d})
			r.wantNoErr(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		if _, err := r.session.All(keys...).Hold(ctx); !errors.Is(err, mutex.ErrHeld) {
			t.Errorf("got %v, want ErrHeld", err)
		}
		r.wantNoErr(r.session.Close(t.Context()))

		if got := r.endedFor("acquire lock", free); len(got) != 0 {
			t.Errorf("the free key has %d spans", len(got))
		}
		for _, key := range []string{busy, stuck} {
			got := r.endedFor("acquire lock", key)
			if len(got) != 1 || got[0].EndTime().Sub(got[0].StartTime()) < time.Second {
				t.Errorf("%s has %d spans, want one that covers its wait", key, len(got))
			}
		}
	})
}
