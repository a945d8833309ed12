package redis_test

import (
	"testing"
	"time"

	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// Who asks while it can't hear of a grant, as when the subscription is made anew, keeps
// the place that it had.
func TestHandoffEntryOutlivesALostSubscription(t *testing.T) {
	onRealServer(t, func(t *testing.T, s *redistest.Server) {
		p, c := redistest.NewProxy(t, s.Addr), s.Client()
		b, other := newBackend(t, redistest.NewClient(t, p.Addr)), newBackend(t, s.Client())
		b.SetHeartbeat(time.Second) // a silent subscription lasts for two: in that time it asks
		held := mustAcquire(t, other, lease("k", 20*time.Second))
		first, second := lease("k", 20*time.Second), lease("k", 20*time.Second)
		got := queueWaiter(t, b, c, first)
		next := queueWaiter(t, other, c, second)
		deaf := p.KeepReply(1, "subscribe")
		c.ClientKillByFilter(t.Context(), "type", "pubsub")
		<-deaf
		eventually(t, "both listen", func() bool { return b.Listening("k") && other.Listening("k") })
		time.Sleep(100 * time.Millisecond) // those who were woken by that ask again
		mustRelease(t, other, held)
		if ownerOf(c, "k") != first.Owner {
			t.Fatal("the lock is not the first one's")
		}
		releaseShort(t, b, (<-got).of(t, first))
		releaseShort(t, other, (<-next).of(t, second))
	})
}
