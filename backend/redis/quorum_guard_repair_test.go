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

// Node 1 grants the lock to B, and loses it in a restart. A's renewal restores A's lock on node 1.
// A then loses node 0, where B's slow request finally arrives and gives B a majority. So A's
// renewal must not count the quarantined node 1, and must fail.
func TestRepairDoesNotOutvoteAForgottenGrant(t *testing.T) {
	onThreeServers(t, func(t *testing.T, s []*redistest.Server) {
		ctx := t.Context()
		patient := longTermOptions
		patient.Quorum.NodeTimeout = 4 * time.Minute
		slow := redistest.NewProxy(t, s[0].Addr)
		b := newQuorumClient(t, patient, s...)
		b.routes[0].redirect(slow.Addr)
		mustDeclareNew(t, b.Quorum)
		other := mustAcquire(t, b, newLease("another", time.Minute))
		for _, x := range s {
			renewUntilServerHasKey(t, b, other, x)
		}

		a := newQuorumClient(t, longTermOptions, s[0], nil, s[2])
		held := mustAcquire(t, a, newLease("k", time.Minute))
		slow.Hold(true, false)
		rival := make(chan error, 1)
		go func() {
			_, err := b.Acquire(ctx, newLease("k", 5*time.Minute))
			rival <- err
		}()
		eventually(t, "node 1 grants B", func() bool { return s[1].Look().Exists(ctx, "k").Val() == 1 })
		s[1].Look().Ping(ctx) // by now the server has sent its reply to B
		s[1].Restart()
		a.routes[1].redirect(s[1].Addr)
		renewUntilServerHasKey(t, a, held, s[1])

		a.routes[0].redirect("")
		held.Start = time.Now()
		renewal := a.Renew(ctx, held)
		s[0].Look().PExpire(ctx, "k", 0) // simulate the expiry of A's lock, which node 0 did not renew
		slow.Hold(false, false)
		if err := <-rival; err != nil {
			t.Fatal("B:", err)
		}
		if _, ok := errors.AsType[*quorum.UncountedError](renewal); !ok {
			t.Errorf("B has the lock, and A's renewal returned %v; want an error that names the quarantine", renewal)
		}
	})
}

// A's token is ahead of the servers' clocks, and the only node that B shares with A loses that
// token in a restart. B retries throughout the quarantine, and must still get a larger token than
// A.
func TestAcquireWithFloorGetsNoStaleTokenAfterQuarantine(t *testing.T) {
	effort.Full(t, "an Acquire that is repeated for a whole quarantine")
	onThreeServers(t, func(t *testing.T, s []*redistest.Server) {
		o := redis.Options{MaxTTL: 4 * time.Second}
		mustDeclareNew(t, newQuorumClient(t, o, s...).Quorum)
		a, b := newQuorumClient(t, o, s[0], s[1], nil), newQuorumClient(t, o, nil, s[1], s[2])
		ahead := newLease("k", o.MaxTTL)
		ahead.Start = ahead.Start.Add(o.MaxTTL / 4)
		first := mustAcquire(t, a, ahead)
		want := newLease("k", o.MaxTTL)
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

// A renewal must restore a lock on a quarantined node even if the lease has no token, as is the
// case under fencing.Middleware.
func TestLeaseWithoutATokenIsRepairedDuringAQuarantine(t *testing.T) {
	onThreeServers(t, func(t *testing.T, s []*redistest.Server) {
		p := newQuorumClient(t, longTermOptions, s...)
		mustDeclareNew(t, p.Quorum)
		held := mustAcquire(t, p, newLease("k", time.Minute))
		held.Token = 0
		for _, x := range s {
			renewUntilServerHasKey(t, p, held, x)
		}
		s[1].Restart()
		renewUntilServerHasKey(t, p, held, s[1])
	})
}

// newClientWithProxiedLastNode returns a client that reaches the last of three servers through a
// proxy.
func newClientWithProxiedLastNode(t *testing.T, s []*redistest.Server) (*quorumClient, *redistest.Proxy) {
	proxy := redistest.NewProxy(t, s[2].Addr)
	p := newQuorumClient(t, longTermOptions, s...)
	p.routes[2].redirect(proxy.Addr)
	mustDeclareNew(t, p.Quorum)
	p.lockAndUnlockOnAll(t)
	return p, proxy
}

// wantLateCopyRefused waits until the client's other requests are done, delivers a request that was
// kept back, and checks that it takes no lock.
func wantLateCopyRefused(t *testing.T, p *quorumClient, s *redistest.Server, deliver func() bool) {
	t.Helper()
	mustClose(t, p.Quorum)
	if s.Look().Get(t.Context(), "k").Val() == "rival" {
		s.Look().Del(t.Context(), "k")
	}
	if !deliver() {
		t.Fatal("no request was kept back")
	}
	if !lacksKey("k")(s) {
		t.Error("the late copy has locked the server")
	}
}

func TestNodeThatRefusedAResentAcquireIsRepaired(t *testing.T) {
	onThreeServers(t, func(t *testing.T, s []*redistest.Server) {
		p, proxy := newClientWithProxiedLastNode(t, s)
		s[2].Look().Set(t.Context(), "k", "rival", time.Hour)
		want := newLease("k", time.Minute)
		deliver := proxy.KeepBack(want.Owner)
		held := mustAcquire(t, p, want)

		// Call Park, which waits for all nodes, to be sure that the last node has refused the
		// Acquire.
		if err := p.Park(t.Context(), held, time.Minute, backend.Holder{}); err != nil {
			t.Fatal(err)
		}
		s[2].Look().Del(t.Context(), "k")
		renewUntilServerHasKey(t, p, held, s[2])

		mustRelease(t, p, held)
		wantLateCopyRefused(t, p, s[2], deliver)
	})
}

func TestNodeThatRefusedAResentTransferIsRepaired(t *testing.T) {
	onThreeServers(t, func(t *testing.T, s []*redistest.Server) {
		p, proxy := newClientWithProxiedLastNode(t, s)
		from := mustAcquire(t, newQuorumClient(t, longTermOptions, s[0], s[1], nil), newLease("k", time.Minute))
		to := newLease("k", time.Minute)
		lost := proxy.LoseRequest(1, to.Owner)
		held, err := p.Transfer(t.Context(), from, to)
		if err != nil {
			t.Fatal(err)
		}
		<-lost
		renewUntilServerHasKey(t, p, held, s[2])
	})
}

func TestFailedAttemptIsReleasedOnANodeThatRefusedAResentAcquire(t *testing.T) {
	// If the first server is unreachable, Acquire needs the last server's refusal to return
	// ErrHeld.
	for name, firstAnswers := range map[string]bool{"the others decide": true, "its refusal decides": false} {
		t.Run(name, func(t *testing.T) {
			onThreeServers(t, func(t *testing.T, s []*redistest.Server) {
				p, proxy := newClientWithProxiedLastNode(t, s)
				for _, x := range s {
					x.Look().Set(t.Context(), "k", "rival", time.Minute)
				}
				if !firstAnswers {
					p.routes[0].redirect("")
				}
				want := newLease("k", 2*time.Minute)
				deliver := proxy.KeepBack(want.Owner)
				if _, err := p.Acquire(t.Context(), want); !errors.Is(err, backend.ErrHeld) {
					t.Fatalf("got %v, want ErrHeld", err)
				}
				wantLateCopyRefused(t, p, s[2], deliver)
			})
		})
	}
}
