package redislock_test

import (
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/adapters/redislock"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// wantTTLHours checks the TTL of a key, rounded to hours.
func wantTTLHours(t *testing.T, s *redistest.Server, key string, want time.Duration) {
	t.Helper()
	if got := must(s.Look().PTTL(t.Context(), key).Result()).Round(time.Hour); got != want {
		t.Errorf("%s lasts for %v, want %v", key, got, want)
	}
}

func TestDelayedObtainDoesNotShortenARefreshedTTL(t *testing.T) {
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		s := redistest.Start(t, f, 1)[0]
		proxy := redistest.NewProxy(t, s.Addr)
		client := goredis.NewClient(&goredis.Options{Addr: proxy.Addr}) // retries by default
		defer client.Close()
		locks := redislock.New(client)
		must(locks.Obtain(t.Context(), "loads the script", time.Hour, nil))

		// The proxy delays the next request for "report", so go-redis sends that request again.
		deliver := proxy.KeepBack("report")
		lock := must(locks.ObtainMulti(t.Context(), []string{"report", "archive"}, time.Hour, nil))
		if err := lock.Refresh(t.Context(), 5*time.Hour, nil); err != nil {
			t.Fatal(err)
		}
		if !deliver() {
			t.Fatal("no request was kept back")
		}
		wantTTLHours(t, s, "report", 5*time.Hour)
		wantTTLHours(t, s, "archive", 5*time.Hour)
	})
}

func TestTakeoverOnlyLengthensATerm(t *testing.T) {
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		s := redistest.Start(t, f, 1)[0]
		locks := redislock.New(s.Client())
		job := &redislock.Options{Token: "job-17"}
		must(locks.Obtain(t.Context(), "short", time.Hour, job))
		must(locks.Obtain(t.Context(), "long", 5*time.Hour, job))

		job.Metadata = "/second"
		both := must(locks.ObtainMulti(t.Context(), []string{"short", "long"}, 3*time.Hour, job))
		wantTTLHours(t, s, "short", 3*time.Hour)
		wantTTLHours(t, s, "long", 5*time.Hour)

		if err := both.Refresh(t.Context(), 2*time.Hour, nil); err != nil {
			t.Fatal(err)
		}
		wantTTLHours(t, s, "long", 2*time.Hour)
	})
}

func TestCallsFailWhileTheSentinelsKnowNoPrimary(t *testing.T) {
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		s, ctx := redistest.StartSentinels(t, f, 0, 1), t.Context()
		locks := redislock.New(s.AskingClient(t, redistest.Watched))
		lock := must(locks.Obtain(ctx, "held", time.Hour, nil))
		s.Forget(t)

		errs := map[string]error{}
		_, errs["Obtain"] = locks.Obtain(ctx, "free", time.Hour, nil)
		_, errs["TTL"] = lock.TTL(ctx)
		errs["Refresh"] = lock.Refresh(ctx, time.Hour, nil)
		errs["Release"] = lock.Release(ctx)
		for call, err := range errs {
			if err == nil || !strings.Contains(err.Error(), "sentinels") {
				t.Errorf("%s: got %v, want the error about the sentinels", call, err)
			}
		}
	})
}
