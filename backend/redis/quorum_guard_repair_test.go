package redis_test

import (
	"errors"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// Node 1 grants B and forgets that. A repairs it, and loses node 0, where B's slow request then arrives.
func TestRepairDoesNotOutvoteAForgottenGrant(t *testing.T) {
	trio(t, func(t *testing.T, s []*redistest.Server) {
		ctx := t.Context()
		patient := longTerms
		patient.Quorum.NodeTimeout = 4 * time.Minute
		slow := redistest.NewProxy(t, s[0].Addr)
		b := join(t, patient, s...)
		b.routes[0].to(slow.Addr)
		declare(t, b.Quorum)
		other := mustAcquire(t, b, lease("another", time.Minute))
		for _, x := range s {
			renewUntilOn(t, b, other, x)
		}

		a := join(t, longTerms, s[0], nil, s[2])
		held := mustAcquire(t, a, lease("k", time.Minute))
		slow.Hold(true, false)
		rival := make(chan error, 1)
		go func() {
			_, err := b.Acquire(ctx, lease("k", 5*time.Minute))
			rival <- err
		}()
		eventually(t, "node 1 grants B", func() bool { return s[1].Look().Exists(ctx, "k").Val() == 1 })
		s[1].Look().Ping(ctx) // by now the server has sent its reply to B
		s[1].Restart()
		a.routes[1].to(s[1].Addr)
		renewUntilOn(t, a, held, s[1])

		a.routes[0].to("")
		held.Start = time.Now()
		renewal := a.Renew(ctx, held)
		s[0].Look().PExpire(ctx, "k", 0) // the term before that renewal ends
		slow.Hold(false, false)
		if err := <-rival; err != nil {
			t.Fatal("B:", err)
		}
		if _, ok := errors.AsType[*quorum.UncountedError](renewal); !ok {
			t.Errorf("B has the lock, and A's renewal returned %v; want an error that names the quarantine", renewal)
		}
	})
}

// A's token is ahead of the servers' clocks, and the only node that B shares with A forgets it.
func TestFloorWinsNoTokenFromAQuarantine(t *testing.T) {
	effort.Full(t, "an Acquire that is repeated for a whole quarantine")
	trio(t, func(t *testing.T, s []*redistest.Server) {
		o := redis.Options{MaxTTL: 4 * time.Second}
		declare(t, join(t, o, s...).Quorum)
		a, b := join(t, o, s[0], s[1], nil), join(t, o, nil, s[1], s[2])
		ahead := lease("k", o.MaxTTL)
		ahead.Start = ahead.Start.Add(o.MaxTTL / 4)
		first := mustAcquire(t, a, ahead)
		want := lease("k", o.MaxTTL)
		want.Token = 1
		s[1].Restart()

		var second backend.Lease
		eventually(t, "B gets the lock", func() bool {
			time.Sleep(50 * time.Millisecond)
			var err error
			second, err = b.Acquire(t.Context(), want)
			return err == nil
		})
		if second.Token <= first.Token {
			t.Errorf("got token %d after %d", second.Token, first.Token)
		}
	})
}

// Below fencing.Middleware a lease has no token.
func TestLeaseWithoutATokenIsRepairedDuringAQuarantine(t *testing.T) {
	trio(t, func(t *testing.T, s []*redistest.Server) {
		p := join(t, longTerms, s...)
		declare(t, p.Quorum)
		held := mustAcquire(t, p, lease("k", time.Minute))
		held.Token = 0
		for _, x := range s {
			renewUntilOn(t, p, held, x)
		}
		s[1].Restart()
		renewUntilOn(t, p, held, s[1])
	})
}
