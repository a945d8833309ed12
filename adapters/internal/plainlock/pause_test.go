package plainlock_test

import (
	"context"
	"errors"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/adapters/internal/plainlock"
	"github.com/distmutex/distmutex/adapters/redislock"
	"github.com/distmutex/distmutex/adapters/redsync"
	pool "github.com/distmutex/distmutex/adapters/redsync/redis/goredis/v9"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// restartUnder returns a client that took a lock before s restarted, and has made no try since.
func restartUnder(t *testing.T, s *redistest.Server) *goredis.Client {
	t.Helper()
	c := newResendingClient(t, s.Addr)
	mustSucceed(t, lockWithRedislock(c, "earlier", time.Hour, 1))
	s.Restart()
	return c
}

// beforeEachLook calls f with the number of each look of c, beginning with 1.
func beforeEachLook(c *goredis.Client, f func(look int32)) *atomic.Int32 {
	looks := new(atomic.Int32)
	c.AddHook(commandHook(func(cmd goredis.Cmder, send func() error) error {
		if cmd.Name() == "get" {
			f(looks.Add(1))
		}
		return send()
	}))
	return looks
}

func TestTryInAPauseCountsIfTheKeyIsTaken(t *testing.T) {
	withEachAdapter(t, func(t *testing.T, lock lockFunc, s, _ *redistest.Server) {
		c := restartUnder(t, s)
		mustSucceed(t, lock(s.Client(), "k", time.Hour, 1))
		wantRefusal(t, lock(c, "k", time.Hour, 1))
		wantRefusal(t, lock(c, "k", time.Hour, 3))
		wantPause(t, lock(c, "free", time.Hour, 1))
	})
}

func TestPausedQuorumRefusesOnlyByAMajority(t *testing.T) {
	servers := redistest.Start(t, redistest.Redis8, 3)
	locks := redsync.New(pool.NewPool(restartUnder(t, servers[0])), pool.NewPool(restartUnder(t, servers[1])), pool.NewPool(restartUnder(t, servers[2])))
	m := locks.NewMutex("k", redsync.WithExpiry(time.Hour))
	mustSucceed(t, servers[0].Look().Set(t.Context(), "k", "value", time.Hour).Err())
	wantPause(t, m.TryLock())
	mustSucceed(t, servers[1].Look().Set(t.Context(), "k", "value", time.Hour).Err())
	wantRefusal(t, m.TryLock())
}

func TestPausedTrySendsOnlyItsLook(t *testing.T) {
	withEachAdapter(t, func(t *testing.T, lock lockFunc, s, _ *redistest.Server) {
		c := restartUnder(t, s)
		wantPause(t, lock(c, "k", time.Hour, 1))
		sent := recordCommands(c)
		// redsync does not wait for the undo of a try that has failed, but the next try does.
		beforeEachLook(c, func(look int32) {
			if look == 3 {
				plainlock.EndPause(c)
			}
		})
		mustSucceed(t, lock(c, "k", time.Hour, 2))
		if firstScript := slices.IndexFunc(*sent, func(name string) bool { return name != "get" }); firstScript < 3 {
			t.Errorf("got the commands %q, want three looks first", *sent)
		}
	})
}

func TestTryThatSeesItsKeyTakenSendsNoUndo(t *testing.T) {
	withEachAdapter(t, func(t *testing.T, lock lockFunc, s, _ *redistest.Server) {
		c := restartUnder(t, s)
		wantPause(t, lock(c, "k", time.Hour, 1))
		mustSucceed(t, lock(s.Client(), "k", time.Hour, 1))
		sent := recordCommands(c)
		wantRefusal(t, lock(c, "k", time.Hour, 1))
		if want := []string{"get"}; !slices.Equal(*sent, want) {
			t.Errorf("got the commands %q, want %q", *sent, want)
		}
	})
}

func TestRareTrySeesARunThatEndsDuringItsSurvey(t *testing.T) {
	withEachAdapter(t, func(t *testing.T, lock lockFunc, s, _ *redistest.Server) {
		c := restartUnder(t, s)
		plainlock.Idle(c, plainlock.MaxPause)
		mustSucceed(t, lock(s.Client(), "k", time.Hour, 1))
		c.AddHook(commandHook(func(cmd goredis.Cmder, send func() error) error {
			if isSurvey(cmd) {
				s.Look().Del(t.Context(), "k")
			}
			return send()
		}))
		wantRefusal(t, lock(c, "k", time.Hour, 1))
		if err := grantOf("k").Run(t.Context(), c).Err(); err != plainlock.ErrPausedAfterIdling {
			t.Errorf("the next try got %v, want the pause of an idle client", err)
		}
	})
}

func TestSingleTryAfterIdlingWaitsForThePause(t *testing.T) {
	withEachAdapter(t, func(t *testing.T, lock lockFunc, s, _ *redistest.Server) {
		c := restartUnder(t, s)
		plainlock.Idle(c, plainlock.MaxPause)
		looks := beforeEachLook(c, func(look int32) {
			switch look {
			case 3:
				s.Look().Set(t.Context(), "run by another host", "value", time.Hour)
			case 6:
				plainlock.EndPause(c)
			}
		})
		if wantRefusal(t, lock(c, "run by another host", time.Hour, 1)); looks.Load() != 3 {
			t.Errorf("got a refusal after %d looks, want 3", looks.Load())
		}
		if mustSucceed(t, lock(c, "free", time.Hour, 1)); looks.Load() != 6 {
			t.Errorf("got the lock after %d looks, want 6", looks.Load())
		}
	})
}

// On a distant server, logging in and NOSCRIPT leave a try of redsync no time for the survey.
func TestRareTryGoesAgainIfItHasNoTimeForTheSurvey(t *testing.T) {
	for _, isRare := range []bool{true, false} {
		c := restartUnder(t, redistest.Start(t, redistest.Redis8, 1)[0])
		if isRare {
			plainlock.Idle(c, plainlock.MaxPause)
		}
		isFirstSurvey := true
		c.AddHook(commandHook(func(cmd goredis.Cmder, send func() error) error {
			if isSurvey(cmd) && isFirstSurvey {
				isFirstSurvey = false
				return context.DeadlineExceeded
			}
			return send()
		}))
		beforeEachLook(c, func(int32) { plainlock.EndPause(c) })
		if err := lockWithRedsync(c, "k", time.Hour, 1); (err == nil) != isRare {
			t.Errorf("the try is rare: %v; got the error %v", isRare, err)
		}
	}
}

func TestContextEndsTheWaitOfASingleTry(t *testing.T) {
	for name, try := range map[string]func(context.Context, *goredis.Client) error{
		"redsync": func(ctx context.Context, c *goredis.Client) error {
			return redsync.New(pool.NewPool(c)).NewMutex("k", redsync.WithExpiry(time.Hour)).TryLockContext(ctx)
		},
		"redislock": func(ctx context.Context, c *goredis.Client) error {
			_, err := redislock.Obtain(ctx, c, "k", time.Hour, nil)
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			c := restartUnder(t, redistest.Start(t, redistest.Redis8, 1)[0])
			plainlock.Idle(c, plainlock.MaxPause)
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			looks := beforeEachLook(c, func(look int32) {
				if look == 2 {
					cancel()
				}
			})
			if wantPause(t, try(ctx, c)); looks.Load() != 2 {
				t.Errorf("got %d looks, want 2", looks.Load())
			}
		})
	}
}

func TestDisposableServerCausesNoPause(t *testing.T) {
	withEachAdapter(t, func(t *testing.T, lock lockFunc, s, _ *redistest.Server) {
		c := restartUnder(t, s)
		mustSucceed(t, redis.DeclareDisposable(t.Context(), c))
		mustSucceed(t, lock(c, "k", time.Hour, 1))
		s.Restart()
		wantPause(t, lock(c, "k", time.Hour, 1))
	})
}

// The old server grants a lock and passes it on to its successor, to which go-redis resends the request.
func TestPausedTryUndoesAGrantThatTheSuccessorHasInherited(t *testing.T) {
	withEachAdapter(t, func(t *testing.T, lock lockFunc, s, _ *redistest.Server) {
		c := restartUnder(t, s)
		stayBusy(c)
		var inherit sync.Once
		c.AddHook(commandHook(func(cmd goredis.Cmder, send func() error) error {
			const valueIndex = 4 // after the command, the script, the number of keys and the key
			inherit.Do(func() { s.Look().Set(t.Context(), "k", cmd.Args()[valueIndex], time.Hour) })
			return send()
		}))
		wantPause(t, lock(c, "k", time.Hour, 1))
		for deadline := time.Now().Add(time.Minute); s.Look().Exists(t.Context(), "k").Val() != 0; time.Sleep(time.Millisecond) {
			if time.Now().After(deadline) {
				t.Fatal("the failed try has left its key")
			}
		}
	})
}

func TestSingleTryThatWaitsOutlastsASecondRestart(t *testing.T) {
	withEachAdapter(t, func(t *testing.T, lock lockFunc, s, _ *redistest.Server) {
		c := restartUnder(t, s)
		plainlock.Idle(c, plainlock.MaxPause)
		looks := beforeEachLook(c, func(look int32) {
			switch look {
			case 2:
				s.Restart()
				plainlock.EndBurst(c)
				plainlock.EndPause(c)
			case 4:
				plainlock.EndPause(c)
			}
		})
		if mustSucceed(t, lock(c, "k", time.Hour, 1)); looks.Load() != 4 {
			t.Errorf("got the lock after %d looks, want 4", looks.Load())
		}
	})
}

// One server pauses and one is down, and another host's try has the third just as the pause ends.
func TestSingleTryThatHasWaitedGoesAgainAfterATie(t *testing.T) {
	servers := redistest.Start(t, redistest.Redis8, 3)
	paused, healthy, dead := restartUnder(t, servers[0]), newResendingClient(t, servers[1].Addr), newResendingClient(t, servers[2].Addr)
	plainlock.Idle(paused, plainlock.MaxPause)
	var deadRequests atomic.Int32
	dead.AddHook(commandHook(func(goredis.Cmder, func() error) error {
		if deadRequests.Add(1) > 1 {
			<-t.Context().Done() // the later tries must not wait for it
		}
		return &net.OpError{Op: "dial", Err: errors.New("connection refused")}
	}))
	var pauseIsOver atomic.Bool
	beforeEachLook(paused, func(look int32) {
		if look == 2 {
			plainlock.EndPause(paused)
			pauseIsOver.Store(true)
		}
	})
	var triesAfterPause atomic.Int32
	healthy.AddHook(commandHook(func(cmd goredis.Cmder, send func() error) error {
		const argsOfATry = 6
		if isTry := len(cmd.Args()) == argsOfATry; isTry && pauseIsOver.Load() && triesAfterPause.Add(1) <= 2 {
			servers[1].Look().Set(t.Context(), "k", "value", time.Hour)
			defer servers[1].Look().Del(t.Context(), "k")
		}
		return send()
	}))
	locks := redsync.New(pool.NewPool(paused), pool.NewPool(healthy), pool.NewPool(dead))
	mustSucceed(t, locks.NewMutex("k", redsync.WithExpiry(time.Hour)).TryLock())
	if got := triesAfterPause.Load(); got != 3 {
		t.Errorf("got the lock with try %d after the pause, want the third", got)
	}
}

func TestSingleTryDoesNotOutlastAHolderWhoseOtherServerIsDown(t *testing.T) {
	servers := redistest.Start(t, redistest.Redis8, 3)
	paused := restartUnder(t, servers[0])
	plainlock.Idle(paused, plainlock.MaxPause)
	mustSucceed(t, servers[1].Look().Set(t.Context(), "k", "value", time.Hour).Err())
	servers[2].Kill()
	looks := beforeEachLook(paused, func(int32) {})
	locks := redsync.New(pool.NewPool(paused), pool.NewPool(servers[1].Client()), pool.NewPool(servers[2].Client()))
	err := locks.NewMutex("k", redsync.WithExpiry(time.Hour)).TryLock()
	// The first try does not wait for a slow refusal, and may thus not count as a tie.
	if _, isTaken := errors.AsType[*redsync.ErrNodeTaken](err); !isTaken || looks.Load() < 4 || looks.Load() > 5 {
		t.Errorf("got %v after %d looks, want the refusal of one node after 4 or 5", err, looks.Load())
	}
}
