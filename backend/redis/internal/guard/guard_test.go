package guard_test

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend/redis/internal/client"
	"github.com/distmutex/distmutex/backend/redis/internal/guard"
)

// The caller gives up before the server's identity check ends, and returns after a long pause. The
// result must still be cached, and expire a second after its first use.
func TestCachedIdentityExpiresOnlyAfterFirstUse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		closed := goredis.NewClient(&goredis.Options{})
		closed.Close()
		g := guard.NewCheckedGuard(client.New(closed))
		time.Sleep(10 * time.Second)
		for range 2 {
			if id, err := g.Identity(t.Context()); id != "run" {
				t.Fatalf("got %q and %v, want the cached identity", id, err)
			}
			time.Sleep(600 * time.Millisecond)
		}
		if _, err := g.Identity(t.Context()); !errors.Is(err, goredis.ErrClosed) {
			t.Errorf("got %v, want a new survey a second after the first use", err)
		}
	})
}

func TestPeekJudgesAnUptimeByTheLongestMaxTTLOfAnyNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const nodes, own, reported = 3, 30 * time.Second, 5 * time.Minute
		for uptime, want := range map[time.Duration]bool{time.Minute: true, time.Hour: false} {
			if err := guard.NewGroup(nodes, own).PeekWithoutRecord(uptime, reported, false); (err != nil) != want {
				t.Errorf("up for %v: got %v, want a quarantine: %v", uptime, err, want)
			}
		}
	})
}

func TestPeekDistrustsTheUptimeOfAFlushedServer(t *testing.T) {
	if err := guard.NewGroup(3, time.Second).PeekWithoutRecord(time.Hour, 0, true); err == nil {
		t.Error("got no error, want a quarantine")
	}
}
