package progress

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/internal/testing/progress"
	"github.com/distmutex/distmutex/mutex"
)

const (
	cancellingSessions = 3
	callersPerSession  = 2
	callsPerCaller     = 8

	longestDeadline = 30 * time.Millisecond
	longestLag      = 20 * time.Millisecond // of a cancelled call of the backend

	// timeToCleanUp is enough for the releases in the background. It is well below the time after
	// which a forgotten queue entry or turn ends by itself.
	timeToCleanUp = 500 * time.Millisecond
)

// The store in memory is left out, since it removes a cancelled waiter by itself.
func TestCancelledCallersLeaveNobodyInTheQueue(t *testing.T) {
	for _, s := range []struct {
		name   string
		start  storeStarter
		rounds int // in make long
	}{
		{"cas that wakes", casWithNotifications, 100},
		{"cas that polls", casWithPolling, 100},
		{"redis", onRedis(redis.Options{}), 20},
		{"redis quorum", redisQuorum(nil), 20},
	} {
		t.Run(s.name, func(t *testing.T) {
			effort.Full(t, "callers that give up at random")
			for range effort.Rounds(s.rounds) {
				synctest.Test(t, func(t *testing.T) { checkCancelledCallers(t, s.start) })
			}
		})
	}
}

// checkCancelledCallers lets callers give up, first on a held lock and then on a busy one.
func checkCancelledCallers(t *testing.T, start storeStarter) {
	t.Cleanup(func() { time.Sleep(time.Minute) }) // let the backends' last requests end
	open := start(t)
	bystander := newLaggingSession(t, open)
	var locks []*mutex.Leased
	for range cancellingSessions {
		locks = append(locks, newLaggingSession(t, open).Mutex("k"))
	}

	// While the lock is held, no turn comes that would remove a forgotten entry.
	holder := bystander.Mutex("k")
	if err := holder.Lock(t.Context()); err != nil {
		t.Fatal(err)
	}
	runImpatientCallers(t, locks)
	wantNobodyWaiting(t, bystander)
	if err := holder.Unlock(t.Context()); err != nil {
		t.Fatal(err)
	}

	runImpatientCallers(t, locks)
	wantNobodyWaiting(t, bystander)
	if err := holder.TryDo(t.Context(), workBriefly); err != nil {
		t.Errorf("a try after all callers have gone: got %v, want the lock", err)
	}
}

// runImpatientCallers returns when all calls have ended, and the sessions have cleaned up.
func runImpatientCallers(t *testing.T, locks []*mutex.Leased) {
	var callers sync.WaitGroup
	for _, m := range locks {
		for range callersPerSession {
			callers.Go(func() {
				for range callsPerCaller {
					sleepUpTo(longestDeadline)
					callWithRandomDeadline(t, m)
				}
			})
		}
	}
	callers.Wait()
	time.Sleep(timeToCleanUp)
}

func callWithRandomDeadline(t *testing.T, m *mutex.Leased) {
	ctx, cancel := context.WithTimeout(t.Context(), 1+rand.N(longestDeadline))
	defer cancel()
	if err := m.Do(ctx, workBriefly); err != nil && !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("got %v, want the lock or the context's error", err)
	}
}

func workBriefly(context.Context) error {
	sleepUpTo(longestDeadline / 3)
	return nil
}

func sleepUpTo(d time.Duration) { time.Sleep(1 + rand.N(d)) }

func wantNobodyWaiting(t *testing.T, s *mutex.Session) {
	t.Helper()
	if seen, err := s.Inspect(t.Context(), "k"); err != nil || seen.Waiting != 0 {
		t.Fatalf("got %d waiters (%v) after all callers have gone, want none", seen.Waiting, err)
	}
}

// returnLateIfCancelled gives the next caller of a session time to come while a cancelled call is
// returning. In virtual time that moment would otherwise have no length.
func returnLateIfCancelled(ctx context.Context, c backend.Call) (backend.Reply, error) {
	reply, err := c.Next(ctx)
	if ctx.Err() != nil {
		sleepUpTo(longestLag)
	}
	return reply, err
}

// newLaggingSession returns the session of a new process, whose cancelled calls return late.
func newLaggingSession(t *testing.T, open progress.Open) *mutex.Session {
	b, err := open(progress.NewProcess(0))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { shutDown(b) })
	lag := backend.NewLayer(backend.Hooks{Around: returnLateIfCancelled})
	s, err := mutex.NewSession(backend.Wrap(b, lag), nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { s.Close(context.Background()) })
	return s
}
