package redis_test

import (
	"fmt"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// Who comes after the server's clock was set back is not ahead of those who wait.
func TestHandoffQueueOutlivesAClockThatIsSetBack(t *testing.T) {
	t.Parallel()
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		s := redistest.StartClocked(t, f, 1)[0]
		if err := s.FixedClock(); err != nil {
			t.Skip(err)
		}
		c := s.Client()
		b := newBackend(t, s.Client())
		held := mustAcquire(t, b, lease("k", 20*time.Second))
		first, second := lease("k", 20*time.Second), lease("k", 20*time.Second)
		got := queueWaiter(t, b, c, first)
		s.SetClock(-time.Hour)
		eventually(t, "its entry has the time of the new clock", func() bool {
			entries := c.ZRangeWithScores(t.Context(), redis.HandoffKey("k"), 0, 0).Val()
			return len(entries) == 1 && entries[0].Score < float64(time.Now().Add(-time.Minute).UnixMicro())
		})
		next := queueWaiter(t, b, c, second)
		mustRelease(t, b, held)
		releaseShort(t, b, (<-got).of(t, first))
		releaseShort(t, b, (<-next).of(t, second))
	})
}

// One lost answer, of a client that does not ask again by itself, costs no place.
func TestHandoffEntryOutlivesALostAnswer(t *testing.T) {
	behindProxy(t, func(t *testing.T, s *redistest.Server, c *goredis.Client, p *redistest.Proxy) {
		b, other := newBackend(t, redistest.NewClient(t, p.Addr)), newBackend(t, s.Client())
		held := mustAcquire(t, other, lease("k", 20*time.Second))
		first, second := lease("k", 20*time.Second), lease("k", 20*time.Second)
		got := queueWaiter(t, b, c, first)
		next := queueWaiter(t, other, c, second)
		<-p.LoseReply(1, first.Owner) // when it asks again
		mustRelease(t, other, held)
		releaseShort(t, b, (<-got).of(t, first))
		releaseShort(t, other, (<-next).of(t, second))
	})
}

// The next live waiter is notified at once, however many dead waiters are ahead of it.
func TestHandoffPassesOverHundredsThatHaveGone(t *testing.T) {
	everywhere(t, func(t *testing.T, s *redistest.Server) {
		c, b := s.Client(), newBackend(t, s.Client())
		held := mustAcquire(t, b, lease("k", 30*time.Second))
		var gone []goredis.Z
		for i := range 300 {
			gone = append(gone, goredis.Z{Score: float64(i), Member: fmt.Sprintf("%d distmutex:1:wake:gone 20000 0 nobody", i)})
		}
		c.ZAdd(t.Context(), redis.HandoffKey("k"), gone...)
		want := lease("k", 20*time.Second)
		got := queueWaiter(t, b, c, want)
		mustRelease(t, b, held)
		if n, err := c.ZCount(t.Context(), redis.HandoffKey("k"), "0", fmt.Sprint(len(gone))).Result(); n != 0 || err != nil {
			t.Fatalf("the release left %d of them in the queue (%v)", n, err)
		}
		if owner := ownerOf(c, "k"); owner == "nobody" {
			t.Fatal("one of them has the lock")
		}
		releaseShort(t, b, (<-got).of(t, want))
	})
}
