package redislock_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/adapters/redislock"
	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
	"github.com/distmutex/distmutex/mutex"
)

func TestObtainOnASilentStoreGivesItsCauseOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := backendtest.New(memory.New(nil))
		store.OnAcquire(func(ctx context.Context, _ backend.Lease) (backend.Lease, error) {
			<-ctx.Done()
			return backend.Lease{}, ctx.Err()
		})
		s, err := mutex.NewSession(store, nil)
		if err != nil {
			t.Fatal(err)
		}
		defer s.Close(t.Context())

		const ttl = 2 * time.Second // also limits the wait
		begun := time.Now()
		_, err = redislock.On(s).Obtain(t.Context(), "k", ttl, &redislock.Options{RetryStrategy: redislock.LinearBackoff(time.Second)})
		if !errors.Is(err, backend.ErrUnavailable) || strings.Count(err.Error(), "deadline exceeded") != 1 {
			t.Errorf("got %q, want ErrUnavailable that names the deadline once", err)
		}
		if took := time.Since(begun); took != ttl {
			t.Errorf("Obtain took %v, want %v", took, ttl)
		}
	})
}

func TestSessionRepeatsTheReleaseAfterTwoFailedReleases(t *testing.T) {
	for name, on := range map[string]func(*mutex.Session) *redislock.Client{"On": redislock.On, "Renewing": redislock.Renewing} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				store := backendtest.New(memory.New(nil))
				s, err := mutex.NewSession(store, nil)
				if err != nil {
					t.Fatal(err)
				}
				defer s.Close(t.Context())
				l, err := on(s).Obtain(t.Context(), "k", time.Minute, nil)
				if err != nil {
					t.Fatal(err)
				}
				store.OnRelease(func(context.Context, backend.Lease) error { return backend.ErrUnavailable })
				for range 2 {
					if err := l.Release(t.Context()); !errors.Is(err, backend.ErrUnavailable) {
						t.Errorf("Release during the outage: got %v, want %v", err, backend.ErrUnavailable)
					}
				}
				store.OnRelease(nil)
				time.Sleep(3 * time.Second)
				if _, err := on(s).Obtain(t.Context(), "k", time.Minute, nil); err != nil {
					t.Errorf("the key is not free: %v", err)
				}
			})
		})
	}
}
