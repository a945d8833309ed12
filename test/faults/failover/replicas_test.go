package failover_test

import (
	"errors"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

const confirmed = "?replicas=1&max_ttl=10m"

func TestCutOffPrimaryPromisesNothing(t *testing.T) {
	onServers(t, func(t *testing.T, f redistest.Flavour) {
		s, ctx := start(t, f, 3), t.Context()
		follow(t, s[0], s[1], s[2])
		b := openNew(t, urlOf(s[0])+confirmed)
		s[2].Freeze() // one may be down
		held := acquire(t, b, lease(b, "k"))
		reader := lease(b, "shared")
		reader.Reader = true
		reader = acquire(t, b, reader)
		s[1].Freeze()

		again := held
		again.TTL = time.Second // it extends nothing, and its connection has not written
		_, repeated := open(t, urlOf(s[0])+confirmed).Wait(ctx, again)
		errs := map[string]error{
			"a repeated Wait":   repeated,
			"Renew":             b.Renew(ctx, held),
			"Renew of a reader": b.Renew(ctx, reader),
			"Park":              b.Park(ctx, held, time.Hour, backend.Holder{}),
		}
		for _, errs := range []map[string]error{errs, attempts(t, b, held)} {
			for verb, err := range errs {
				if !errors.Is(err, backend.ErrUnavailable) {
					t.Errorf("%s: got %v, want ErrUnavailable", verb, err)
				}
			}
		}
		s[1].Thaw()
		acquire(t, b, lease(b, "afterwards"))
	})
}

func TestQuarantineBeginsWithAMajority(t *testing.T) {
	onServers(t, func(t *testing.T, f redistest.Flavour) {
		s := start(t, f, 3)
		follow(t, s[0], s[1], s[2])
		promote(t, s[1])
		b := open(t, urlOf(s[1])+short+"&replicas=1")
		wantError(t, try(t, b, "k"), "only 0 of 1 replicas")
		weaker := open(t, urlOf(s[1])+short)
		acquire(t, weaker, lease(weaker, "other")) // its quarantine must not count
		follow(t, s[1], s[2])
		wantQuarantine(t, "Acquire", try(t, b, "k"))
		acquire(t, b, lease(b, "k"))
	})
}

func TestReplicasAreRefusedWhereTheyCannotWork(t *testing.T) {
	onServers(t, func(t *testing.T, f redistest.Flavour) {
		s := start(t, f, 4)
		follow(t, s[0], s[1:]...)
		do(t, s[0], "acl", "setuser", "default", "-wait")
		for reason, url := range map[string]string{
			"no majority of 4":      urlOf(s[0]) + confirmed,
			"allow +wait":           urlOf(s[0]) + "?replicas=2",
			"not a valid number":    urlOf(s[0]) + "?replicas=-1",
			"not work on a cluster": "redis+cluster://" + s[0].Addr + confirmed,
		} {
			_, err := redis.Open(t.Context(), nil, url+"&read_timeout=30s")
			wantError(t, err, reason)
		}
		do(t, s[0], "acl", "setuser", "default", "+wait")
		check(t, try(t, openNew(t, urlOf(s[0])+"?replicas=2&max_ttl=10m"), "k"))
	})
}
