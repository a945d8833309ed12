package guard_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend/redis/internal/guard"
)

// The caller gives up before the server's identity check ends, and returns after a long pause. The
// result must still be cached, and expire a second after its first use.
func TestCachedIdentityExpiresOnlyAfterFirstUse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := guard.NewCheckedGuard()
		time.Sleep(10 * time.Second)
		for range 2 {
			p := g.Fresh()
			if p == nil {
				t.Fatal("the look has to be repeated")
			}
			g.Name(p)
			time.Sleep(600 * time.Millisecond)
		}
		if g.Fresh() != nil {
			t.Error("the look counts for more than a second after its first use")
		}
	})
}

func TestPeekJudgesAnUptimeByTheLongestMaxTTLOfAnyNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const nodes, own, reported = 3, 30 * time.Second, 5 * time.Minute
		for uptime, want := range map[time.Duration]bool{time.Minute: true, time.Hour: false} {
			if err := guard.NewGroup(nodes, own).PeekAtUnmarked(uptime, reported); (err != nil) != want {
				t.Errorf("up for %v: got %v, want a quarantine: %v", uptime, err, want)
			}
		}
	})
}
