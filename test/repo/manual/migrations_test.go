package manual_test

import (
	"context"
	"sync/atomic"
	"testing"

	"golang.org/x/sync/errgroup"

	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/mutex"
)

func migrateAndServe(ctx context.Context, s *mutex.Session, migrate func(context.Context) error, serve func() error) error {
	err := s.Mutex("migrations").Do(ctx, func(ctx context.Context) error {
		return migrate(ctx) // does nothing if the schema is up to date
	})
	if err != nil {
		return err // don't serve with an old schema
	}
	return serve()
}

func TestHostsMigrateOneAtATimeBeforeServing(t *testing.T) {
	b := memory.New(nil)
	var atWork, version atomic.Int32
	var hosts errgroup.Group
	for range 3 {
		s, err := mutex.NewSession(b, nil)
		if err != nil {
			t.Fatal(err)
		}
		hosts.Go(func() error {
			return migrateAndServe(t.Context(), s, func(context.Context) error {
				if atWork.Add(1) != 1 {
					t.Error("two hosts migrate at once")
				}
				defer atWork.Add(-1)
				version.CompareAndSwap(0, 1)
				return nil
			}, func() error {
				if version.Load() != 1 {
					t.Error("a host serves with the old schema")
				}
				return nil
			})
		})
	}
	if err := hosts.Wait(); err != nil {
		t.Error(err)
	}
}
