package redistest_test

import (
	"context"
	"testing"
	"time"

	"github.com/distmutex/distmutex/internal/testing/redistest"
	goredis "github.com/redis/go-redis/v9"
)

// startProxiedServer starts a server, and returns a proxy for it, a client that uses the proxy, and
// a direct client.
func startProxiedServer(t *testing.T, f redistest.Flavour) (*redistest.Proxy, *goredis.Client, *goredis.Client) {
	s := redistest.Start(t, f, 1)[0]
	p := redistest.NewProxy(t, s.Addr)
	c := redistest.NewClient(t, p.Addr)
	mustSet(t, c, "warm", "up")
	return p, c, s.Client()
}

func TestProxyPassesEverythingOn(t *testing.T) {
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		_, c, direct := startProxiedServer(t, f)
		big := string(make([]byte, 1<<20))
		mustSet(t, c, "big", big)
		if mustGet(t, direct, "big") != big || mustGet(t, c, "big") != big {
			t.Error("a large value did not pass whole")
		}
	})
}

func TestProxyDelaysEachDirection(t *testing.T) {
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		p, c, _ := startProxiedServer(t, f)
		for _, d := range [][2]time.Duration{{30 * time.Millisecond, 0}, {0, 30 * time.Millisecond}} {
			p.Delay(d[0], d[1])
			start := time.Now()
			mustSet(t, c, "k", "v")
			if took := time.Since(start); took < 30*time.Millisecond {
				t.Errorf("delay %v: took only %v", d, took)
			}
		}
		p.Delay(0, 0)
	})
}

func TestProxyBlackHoleDeliversLate(t *testing.T) {
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		p, c, direct := startProxiedServer(t, f)
		p.BlackHole(true)
		done := make(chan error, 1)
		go func() { done <- c.Set(t.Context(), "k", "v", 0).Err() }()
		wantNoAnswer(t, c) // uses a new connection, since the first is busy
		if got := mustGet(t, direct, "k"); got != "" {
			t.Errorf("a request passed the black hole: %q", got)
		}
		p.BlackHole(false)
		if err := <-done; err != nil {
			t.Error(err)
		}
		if got := mustGet(t, direct, "k"); got != "v" {
			t.Errorf("after the black hole: got %q", got)
		}
	})
}

func TestProxyCutsAndRefuses(t *testing.T) {
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		p, c, _ := startProxiedServer(t, f)
		p.Refuse(true)
		mustSet(t, c, "k", "v") // open connections keep working
		p.Cut()
		for range 2 { // the first Ping may use the cut connection instead of dialing
			if err := c.Ping(t.Context()).Err(); err == nil {
				t.Error("the proxy was to refuse")
			}
		}
		p.Refuse(false)
		if got := mustGet(t, c, "k"); got != "v" {
			t.Errorf("got %q", got)
		}
	})
}

func TestProxyLosesOneReply(t *testing.T) {
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		p, c, direct := startProxiedServer(t, f)
		lost := p.LoseReply(2, "incr")
		for i, ok := range []bool{true, false, true} {
			if err := c.Incr(t.Context(), "n").Err(); (err == nil) != ok {
				t.Errorf("request %d: %v", i+1, err)
			}
			mustGet(t, c, "n") // a GET does not match, so it is not counted
		}
		<-lost
		if got := mustGet(t, direct, "n"); got != "3" {
			t.Errorf("the server carried out %s of 3", got)
		}
	})
}

func TestProxyWithholdsOneReply(t *testing.T) {
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		p, c, direct := startProxiedServer(t, f)
		kept := p.KeepReply(1, "incr")
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan error, 1)
		go func() { done <- c.Incr(ctx, "n").Err() }()
		<-kept
		if got := mustGet(t, direct, "n"); got != "1" {
			t.Errorf("the server carried out %s, want 1", got)
		}
		select {
		case err := <-done:
			t.Errorf("a request whose reply was kept ended with %v", err)
		default:
		}
		mustSet(t, c, "k", "v") // this uses another connection
		cancel()
		p.Cut()
		if err := <-done; err == nil {
			t.Error("a reply that was kept arrived")
		}
	})
}

func TestProxyLosesOneRequest(t *testing.T) {
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		p, c, direct := startProxiedServer(t, f)
		lost := p.LoseRequest(1, "")
		if err := c.Incr(t.Context(), "n").Err(); err == nil {
			t.Error("a lost request was answered")
		}
		<-lost
		if err := c.Incr(t.Context(), "n").Err(); err != nil {
			t.Error(err)
		}
		if got := mustGet(t, direct, "n"); got != "1" {
			t.Errorf("the server carried out %s, want 1", got)
		}
	})
}
