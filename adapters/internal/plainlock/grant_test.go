package plainlock_test

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/adapters/internal/plainlock"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// scripts/test.sh oldest runs this test with the go-redis that users get, so it has to be a short one.
func TestEachWayToLogInGrantsLocks(t *testing.T) {
	withEachAdapter(t, func(t *testing.T, lock lockFunc, s, _ *redistest.Server) {
		var clients []*goredis.Client
		for way, o := range s.Logins() {
			o.ConnMaxLifetime = time.Nanosecond // so that each connection has to log in
			c := goredis.NewClient(o)
			defer c.Close()
			if err := lock(c, way, time.Hour, 1); err != nil {
				t.Fatalf("%s: %v", way, err)
			}
			clients = append(clients, c)
		}
		s.Restart()
		s.Logins() // the server has forgotten the user
		mustSucceed(t, lock(s.Client(), "taken", time.Hour, 1))
		for _, c := range clients {
			wantPause(t, lock(c, "k", time.Hour, 1))
			wantRefusal(t, lock(c, "taken", time.Hour, 1))
		}
	})
}

func TestConcurrentFirstLocksAreNoDataRace(t *testing.T) {
	withEachAdapter(t, func(t *testing.T, lock lockFunc, s, _ *redistest.Server) {
		for round := range 5 {
			c := newResendingClient(t, s.Addr)
			var all sync.WaitGroup
			for i := range 8 {
				all.Go(func() {
					if err := lock(c, fmt.Sprint(round, "/", i), time.Hour, 1); err != nil {
						t.Error(err)
					}
				})
			}
			all.Wait()
		}
	})
}

// On a distant server, each try has time for only one request.
func TestTryAfterNoScriptBeginsWithTheSurvey(t *testing.T) {
	s := redistest.Start(t, redistest.Redis8, 1)[0]
	c := s.Client()
	grant := plainlock.Grant{Script: "return 1", Keys: []string{"k"}, Expiry: time.Hour}
	mustSucceed(t, grant.Run(t.Context(), c).Err())
	mustSucceed(t, s.Look().ScriptFlush(t.Context()).Err())
	stayBusy(c)
	var endTry context.CancelFunc
	c.AddHook(commandHook(func(_ goredis.Cmder, send func() error) error {
		defer endTry()
		return send()
	}))
	try := func() error {
		var ctx context.Context
		ctx, endTry = context.WithCancel(t.Context())
		return grant.Run(ctx, c).Err()
	}
	if err := try(); err == nil {
		t.Fatal("got no error from the try that has met NOSCRIPT")
	}
	mustSucceed(t, try())
}

func TestSuccessorWithTheScriptsBeginsAPause(t *testing.T) {
	for product, versions := range map[string][]any{"Redis 6.2": {"6", ""}, "Dragonfly": {"7", "df"}} {
		t.Run(product, func(t *testing.T) {
			withEachAdapter(t, func(t *testing.T, lock lockFunc, s, _ *redistest.Server) {
				c := newResendingClient(t, s.Addr)
				var scripts []string
				c.AddHook(commandHook(func(cmd goredis.Cmder, send func() error) error {
					err := send()
					if cmd.Name() == "eval" {
						scripts = append(scripts, cmd.Args()[1].(string))
					}
					if isSurvey(cmd) && err == nil {
						copy(cmd.(*goredis.Cmd).Val().([]any)[4:], versions)
					}
					return err
				}))
				mustSucceed(t, lock(c, "first", time.Hour, 1))
				mustSucceed(t, lock(c, "second", time.Hour, 1))
				s.Restart()
				for _, text := range scripts {
					mustSucceed(t, s.Look().ScriptLoad(t.Context(), text).Err())
				}
				stayBusy(c)
				wantPause(t, lock(c, "k", time.Hour, 1))
			})
		})
	}
}

func TestFailbackUnderAnIdleClientBeginsAPause(t *testing.T) {
	withEachAdapter(t, func(t *testing.T, lock lockFunc, s, _ *redistest.Server) {
		c := newResendingClient(t, s.Addr)
		mustSucceed(t, lock(c, "first", time.Hour, 1))
		host, port, _ := strings.Cut(redistest.Unused(t), ":")
		mustSucceed(t, s.Look().Do(t.Context(), "REPLICAOF", host, port).Err())
		mustSucceed(t, s.Look().Do(t.Context(), "REPLICAOF", "NO", "ONE").Err())
		plainlock.Idle(c, 5*time.Second)
		wantPause(t, lock(c, "k", time.Hour, 1))
	})
}

func TestIdleClientLocksWithOneRequest(t *testing.T) {
	withEachAdapter(t, func(t *testing.T, lock lockFunc, s, other *redistest.Server) {
		c := s.Client()
		host, port, _ := strings.Cut(s.Addr, ":")
		mustSucceed(t, lock(c, "first", time.Hour, 1))
		plainlock.Idle(c, time.Hour)
		// A primary also changes its replication ID when its first replica attaches.
		mustSucceed(t, other.Look().Do(t.Context(), "REPLICAOF", host, port).Err())
		for !strings.Contains(s.Look().Info(t.Context(), "replication").Val(), "connected_slaves:1") {
			time.Sleep(time.Millisecond)
		}
		sent := recordCommands(c)
		mustSucceed(t, lock(c, "rare", time.Hour, 1))
		stayBusy(c)
		mustSucceed(t, lock(c, "next", time.Hour, 1))
		if want := []string{"eval", "evalsha"}; !slices.Equal(*sent, want) {
			t.Errorf("got the commands %q, want %q", *sent, want)
		}
	})
}

// The original libraries send one request, which goes on if logging in has taken all of the try's time.
func TestLockFollowsASurveyThatHasOutlastedItsContext(t *testing.T) {
	withEachAdapter(t, func(t *testing.T, _ lockFunc, s, _ *redistest.Server) {
		c := goredis.NewClient(s.Logins()["StreamingCredentialsProvider"])
		defer c.Close()
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		c.AddHook(commandHook(func(cmd goredis.Cmder, send func() error) error {
			if isSurvey(cmd) {
				defer cancel()
			}
			return send()
		}))
		mustSucceed(t, plainlock.Grant{Script: "return 1", Keys: []string{"k"}, Expiry: time.Hour}.Run(ctx, c).Err())
	})
}

func TestDemotedPrimaryDoesNotRefuseFromStaleData(t *testing.T) {
	withEachAdapter(t, func(t *testing.T, lock lockFunc, s, _ *redistest.Server) {
		c := newResendingClient(t, s.Addr)
		mustSucceed(t, lock(c, "k", time.Hour, 1))
		stayBusy(c)
		wantReadOnlyAfterDemotion(t, s, func() error { return lock(c, "k", time.Hour, 1) })
	})
}

func TestDemotedPrimaryDoesNotRefuseAnIdleClientFromStaleData(t *testing.T) {
	withEachAdapter(t, func(t *testing.T, lock lockFunc, s, _ *redistest.Server) {
		c := restartUnder(t, s)
		plainlock.Idle(c, plainlock.MaxPause)
		mustSucceed(t, s.Client().Set(t.Context(), "k", "value", time.Hour).Err())
		wantReadOnlyAfterDemotion(t, s, func() error { return lock(c, "k", time.Hour, 1) })
	})
}

func wantReadOnlyAfterDemotion(t *testing.T, s *redistest.Server, try func() error) {
	t.Helper()
	host, port, _ := net.SplitHostPort(redistest.Unused(t))
	mustSucceed(t, s.Client().Do(t.Context(), "replicaof", host, port).Err())
	defer s.Kill() // or it would dial the address after its reservation has ended
	if err := try(); !strings.Contains(fmt.Sprint(err), "READONLY") {
		t.Errorf("got %v, want the replica's READONLY", err)
	}
}
