package redis_test

import (
	"errors"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// behindLastProxy returns a party that reaches the last of three servers through a proxy.
func behindLastProxy(t *testing.T, s []*redistest.Server) (*party, *redistest.Proxy) {
	proxy := redistest.NewProxy(t, s[2].Addr)
	p := join(t, longTerms, s...)
	p.routes[2].to(proxy.Addr)
	declare(t, p.Quorum)
	p.cycle(t)
	return p, proxy
}

// wantLateCopyRefused delivers a request that was kept back, when all that the party has sent is done.
func wantLateCopyRefused(t *testing.T, p *party, s *redistest.Server, deliver func() bool) {
	t.Helper()
	closeWithin(t, p.Quorum)
	if s.Look().Get(t.Context(), "k").Val() == "rival" {
		s.Look().Del(t.Context(), "k")
	}
	if !deliver() {
		t.Fatal("no request was kept back")
	}
	if !without("k")(s) {
		t.Error("the late copy has locked the server")
	}
}

func TestNodeThatRefusedAResentAcquireIsRepaired(t *testing.T) {
	trio(t, func(t *testing.T, s []*redistest.Server) {
		p, proxy := behindLastProxy(t, s)
		s[2].Look().Set(t.Context(), "k", "rival", time.Hour)
		want := lease("k", time.Minute)
		deliver := proxy.KeepBack(want.Owner)
		held := mustAcquire(t, p, want)

		// A Park waits for all nodes, so the last one has refused by then.
		if err := p.Park(t.Context(), held, time.Minute, backend.Holder{}); err != nil {
			t.Fatal(err)
		}
		s[2].Look().Del(t.Context(), "k")
		renewUntilOn(t, p, held, s[2])

		mustRelease(t, p, held)
		wantLateCopyRefused(t, p, s[2], deliver)
	})
}

func TestNodeThatRefusedAResentTransferIsRepaired(t *testing.T) {
	trio(t, func(t *testing.T, s []*redistest.Server) {
		p, proxy := behindLastProxy(t, s)
		from := mustAcquire(t, join(t, longTerms, s[0], s[1], nil), lease("k", time.Minute))
		to := lease("k", time.Minute)
		lost := proxy.LoseRequest(1, to.Owner)
		held, err := p.Transfer(t.Context(), from, to)
		if err != nil {
			t.Fatal(err)
		}
		<-lost
		renewUntilOn(t, p, held, s[2])
	})
}

func TestFailedAttemptIsReleasedOnANodeThatRefusedAResentAcquire(t *testing.T) {
	// With the first server out of reach, the verdict needs the refusal of the last.
	for name, firstAnswers := range map[string]bool{"the others decide": true, "its refusal decides": false} {
		t.Run(name, func(t *testing.T) {
			trio(t, func(t *testing.T, s []*redistest.Server) {
				p, proxy := behindLastProxy(t, s)
				for _, x := range s {
					x.Look().Set(t.Context(), "k", "rival", time.Minute)
				}
				if !firstAnswers {
					p.routes[0].to("")
				}
				want := lease("k", 2*time.Minute)
				deliver := proxy.KeepBack(want.Owner)
				if _, err := p.Acquire(t.Context(), want); !errors.Is(err, backend.ErrHeld) {
					t.Fatalf("got %v, want ErrHeld", err)
				}
				wantLateCopyRefused(t, p, s[2], deliver)
			})
		})
	}
}
