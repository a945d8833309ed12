package redis_test

import (
	"context"
	"crypto/rand"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// Contexts that end while an answer is on its way cost the connection, at any moment of
// a call. Those who come next don't notice, and nothing is left on the server.
func TestContextThatEndsCostsNobodyElseACall(t *testing.T) {
	everywhere(t, func(t *testing.T, s *redistest.Server) {
		p := redistest.NewProxy(t, s.Addr)
		b := byURL(t, p.Addr)
		warm(t, b)
		p.Delay(2*time.Millisecond, 0)
		var all sync.WaitGroup
		for i := range 3 {
			all.Go(func() {
				for n := range 200 {
					ctx, cancel := context.WithCancel(t.Context())
					if i == 0 {
						time.AfterFunc(time.Duration(n)*20*time.Microsecond, cancel)
					}
					want := lease(string(rune('a'+i)), 20*time.Second)
					if _, err := b.Acquire(ctx, want); err != nil && (i > 0 || !errors.Is(err, context.Canceled)) {
						t.Errorf("caller %d: acquire: %v", i, err)
					}
					if err := b.Release(t.Context(), want); err != nil {
						t.Errorf("caller %d: release: %v", i, err)
					}
					cancel()
				}
			})
		}
		all.Wait()
	})
}

// Whoever cancels may have left: a lock that it got after that would be nobody's.
func TestAnswerAfterTheEndOfTheContextIsNoGrant(t *testing.T) {
	everywhere(t, func(t *testing.T, s *redistest.Server) {
		p := redistest.NewProxy(t, s.Addr)
		b := byURL(t, p.Addr)
		warm(t, b)
		p.BlackHole(true)
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(time.Millisecond, func() {
			cancel()
			p.BlackHole(false)
		})
		if _, err := b.Acquire(ctx, lease("k", 20*time.Second)); !errors.Is(err, context.Canceled) {
			t.Errorf("acquire: got %v, want context.Canceled", err)
		}
	})
}

// A context that ends after its call, though that lasted long, is nobody else's matter.
func TestContextThatEndsAfterItsCallEndsNoLaterOne(t *testing.T) {
	everywhere(t, func(t *testing.T, s *redistest.Server) {
		p := redistest.NewProxy(t, s.Addr)
		b := byURL(t, p.Addr)
		warm(t, b)
		p.Delay(50*time.Millisecond, 0)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		if _, err := b.Acquire(ctx, lease("a", 20*time.Second)); err != nil {
			t.Fatal(err)
		}
		time.AfterFunc(10*time.Millisecond, cancel)
		mustAcquire(t, b, lease("b", 20*time.Second))
	})
}

// A client that is to try again does so where the call travels alone, too.
func TestCallThatTravelsAloneTriesToConnectAgain(t *testing.T) {
	everywhere(t, func(t *testing.T, s *redistest.Server) {
		p := redistest.NewProxy(t, s.Addr)
		b, err := open(t, nil, "redis://"+p.Addr+"?max_retries=3&min_retry_backoff=200ms&max_retry_backoff=200ms")
		if err != nil {
			t.Fatal(err)
		}
		warm(t, b)
		p.Refuse(true)
		p.Cut()
		time.AfterFunc(100*time.Millisecond, func() { p.Refuse(false) })
		mustRelease(t, b, mustAcquire(t, b, lease("k", 20*time.Second)))
	})
}

// A call that was on its way when Close gave up waiting leads to no new connection.
func TestCloseLeavesNoConnectionToCallsThatGoOn(t *testing.T) {
	onRealServer(t, func(t *testing.T, s *redistest.Server) {
		p := redistest.NewProxy(t, s.Addr)
		b, err := open(t, nil, "redis://"+p.Addr+"?max_retries=1&min_retry_backoff=400ms&max_retry_backoff=400ms")
		if err != nil {
			t.Fatal(err)
		}
		warm(t, b)
		p.Refuse(true)
		p.Cut()
		ended, cancel := context.WithCancel(t.Context())
		cancel()
		var alone sync.WaitGroup
		alone.Go(func() { _, _ = b.Acquire(t.Context(), lease("a", time.Second)) }) // it tries again after 400 ms
		time.Sleep(200 * time.Millisecond)
		l := lease("k", 20*time.Second)
		for range 10 { // each goes on in the background, behind the one before
			_ = b.Release(ended, l)
		}
		time.Sleep(150 * time.Millisecond)
		_ = b.Close(ended)
		p.Refuse(false)
		alone.Wait()
		time.Sleep(600 * time.Millisecond)
		all := s.Client().ClientList(t.Context()).Val()
		if n := strings.Count(all, "\n"); n != 1 {
			t.Errorf("there are %d connections beside this one:\n%s", n-1, all)
		}
	})
}

// An address leads to another server, but old connections stay where they are. The one
// for calls that travel alone is made anew: the node is to count all the same.
func TestNodeCountsWhileOldConnectionsLeadElsewhere(t *testing.T) {
	trio(t, func(t *testing.T, s []*redistest.Server) {
		p := redistest.NewProxy(t, s[0].Addr)
		o := &redis.Options{Logger: slog.New(slog.DiscardHandler)}
		o.Quorum.NodeTimeout = longTimeout // both nodes have to answer each call
		const patient = "?read_timeout=1m&dial_timeout=1m"
		b, err := open(t, o, "redis://"+p.Addr+patient, "redis://"+s[1].Addr+patient)
		if err != nil {
			t.Fatal(err)
		}
		if err := b.(*redis.Quorum).DeclareNew(t.Context()); err != nil {
			t.Fatal(err)
		}
		warm(t, b)
		p.Lead(s[2].Addr)
		cut := p.LoseRequest(1, "evalsha") // and its connection, but no other
		_, _ = b.Acquire(t.Context(), lease("cut", queueTerm))
		<-cut
		strayed := func() bool {
			return strings.Contains(s[2].Client().Info(t.Context(), "errorstats").Val(), "errorstat_NOSCRIPT")
		}
		eventually(t, "a call reaches the other server", func() bool {
			mustAcquire(t, b, lease(rand.Text(), queueTerm))
			return strayed()
		})
		mustAcquire(t, b, lease("then", queueTerm))
	})
}
