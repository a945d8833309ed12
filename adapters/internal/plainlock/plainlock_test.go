package plainlock_test

import (
	"context"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/alicebob/miniredis/v2"
	goredis "github.com/redis/go-redis/v9"
	"go.uber.org/goleak"

	"github.com/distmutex/distmutex/adapters/internal/plainlock"
)

func TestWaitersShareOneConnectionAndDoNotLeakIt(t *testing.T) {
	server := miniredis.RunT(t)
	before := goleak.IgnoreCurrent()
	client := goredis.NewClient(&goredis.Options{Addr: server.Addr()})
	waiters := make([]plainlock.Waiter, 10)
	for i := range waiters {
		waiters[i] = plainlock.Waiter{Keys: []string{strconv.Itoa(i)}, Servers: []goredis.Scripter{client}}
		if !waiters[i].Pause(t.Context(), time.Minute, func() bool { return true }) {
			t.Fatal("no early try after the subscription")
		}
	}
	if got := server.CurrentConnectionCount(); got != 1 {
		t.Errorf("got %d connections, want 1", got)
	}
	for i := range waiters {
		server.Publish(plainlock.ChannelPrefix+strconv.Itoa(i), "")
		if !waiters[i].Pause(t.Context(), time.Minute, func() bool { return true }) {
			t.Fatal("no early try after the release")
		}
		waiters[i].Close()
	}
	client.Close()
	for giveUp := time.Now().Add(time.Minute); goleak.Find(before) != nil; {
		if time.Now().After(giveUp) {
			t.Fatal(goleak.Find(before))
		}
	}
}

func TestReleaseGetsAtLeastASecond(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, c := range []struct{ deadline, cancel, want time.Duration }{
			{-time.Second, time.Hour, time.Second},
			{time.Millisecond, time.Hour, time.Second},
			{time.Minute, time.Hour, time.Minute},
			{time.Hour, time.Millisecond, time.Second},
			{time.Hour, time.Minute, time.Minute},
		} {
			began := time.Now()
			caller, cancel := context.WithTimeout(t.Context(), c.deadline)
			time.AfterFunc(c.cancel, cancel)
			ctx, done := plainlock.ForRelease(caller)
			<-ctx.Done()
			done()
			if got := time.Since(began); got != c.want {
				t.Errorf("deadline %v, cancelled after %v: got %v, want %v", c.deadline, c.cancel, got, c.want)
			}
		}
	})
}
