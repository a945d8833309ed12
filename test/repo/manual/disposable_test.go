package manual_test

import (
	"context"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

func setUpRedis(ctx context.Context, client *goredis.Client) error {
	err := redis.DeclareDisposable(ctx, client) // lasts through flushes, until a restart or SCRIPT FLUSH
	return err
}

// A new server would quarantine this backend for longer than the test may take.
func TestDisposableServerGrantsLocksAtOnce(t *testing.T) {
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		redistest.NeedsReal(t, f)
		ctx, client := t.Context(), redistest.Start(t, f, 1)[0].Client()
		if err := setUpRedis(ctx, client); err != nil {
			t.Fatal(err)
		}
		b, err := redis.New(client, &redis.Options{Quarantine: true, MaxTTL: time.Hour})
		if err != nil {
			t.Fatal(err)
		}
		defer b.Close(context.Background())
		if _, err := b.Acquire(ctx, backend.Lease{Key: "report", Owner: "test", TTL: time.Minute}); err != nil {
			t.Error(err)
		}
	})
}
