package redis_test

import (
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// A server that hands over to its replica and back has the data of the replica, which
// lagged: the same process with the same marker, but without the last locks.
func TestNodeThatFollowedItsOwnReplica(t *testing.T) {
	trio(t, func(t *testing.T, s []*redistest.Server) {
		o := redis.Options{MaxTTL: 6 * time.Second}
		declare(t, join(t, o, s...).Quorum)
		holder, next := join(t, o, s[0], nil, s[2]), join(t, o, nil, s[1], s[2])
		next.cycle(t)
		replica := redistest.Start(t, s[2].Flavour, 1, syncAtOnce...)[0]
		follow(t, replica, s[2].Addr)
		replica.Client().Do(t.Context(), "replicaof", "no", "one") // it lags from now on
		held := mustAcquire(t, holder, lease("k", o.MaxTTL))
		follow(t, s[2], replica.Addr)
		s[2].Client().Do(t.Context(), "replicaof", "no", "one")
		_, at, told := next.persist(t, "k", o.MaxTTL, time.Until(held.Until())-100*time.Millisecond)
		if !at.IsZero() || told.quarantined[quorum.Recovering] == 0 {
			t.Errorf("let in %v before the end of the first hold, told %+v", held.Until().Sub(at), told)
		}
	}, syncAtOnce...)
}
