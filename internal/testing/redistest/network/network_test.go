package network_test

import (
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/internal/testing/redistest"
	"github.com/distmutex/distmutex/internal/testing/redistest/network"
)

// startProxy starts a server and a proxy. It also returns a client that uses the proxy, and a
// direct client.
func startProxy(t *testing.T) (p *network.Proxy, counts *network.Counts, through, direct *goredis.Client) {
	s := redistest.Start(t, redistest.Flavours()[0], 1)[0]
	counts = new(network.Counts)
	p, err := network.New(s.Addr, 1, counts)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(p.Close)
	return p, counts, redistest.NewClient(t, p.Addr), s.Client()
}

func incr(t *testing.T, c *goredis.Client) error {
	return c.Eval(t.Context(), "return redis.call('INCR', KEYS[1])", []string{"n"}).Err()
}

// wantCounterEventually polls the server directly until the key "n" has the value want.
func wantCounterEventually(t *testing.T, direct *goredis.Client, want string) {
	t.Helper()
	got := ""
	for deadline := time.Now().Add(30 * time.Second); time.Now().Before(deadline); time.Sleep(5 * time.Millisecond) {
		if got = direct.Get(t.Context(), "n").Val(); got == want {
			return
		}
	}
	t.Errorf("got %q, want %q", got, want)
}

func TestEachFaultDoesWhatItSays(t *testing.T) {
	for name, tc := range map[string]struct {
		set  func(*network.Proxy)
		fail bool
		want string
	}{
		"well":         {set: func(*network.Proxy) {}, fail: false, want: "1"},
		"request lost": {set: func(p *network.Proxy) { p.Random(network.Rates{LoseRequest: 1}) }, fail: true, want: ""},
		"reply lost":   {set: func(p *network.Proxy) { p.Random(network.Rates{LoseReply: 1}) }, fail: true, want: "1"},
		"late":         {set: func(p *network.Proxy) { p.Random(network.Rates{Late: 1}) }, fail: true, want: "1"},
		"twice":        {set: func(p *network.Proxy) { p.Random(network.Rates{Twice: 1}) }, fail: false, want: "2"},
		"slow":         {set: func(p *network.Proxy) { p.Delay(time.Millisecond, time.Millisecond); p.Jitter(time.Millisecond) }, fail: false, want: "1"},
		"refused":      {set: func(p *network.Proxy) { p.Refuse(true) }, fail: true, want: ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p, _, through, direct := startProxy(t)
			tc.set(p)
			if err := incr(t, through); (err != nil) != tc.fail {
				t.Errorf("got %v", err)
			}
			wantCounterEventually(t, direct, tc.want)
		})
	}
}

func TestHeldMessagesArriveLate(t *testing.T) {
	for dir, meanwhile := range map[int]string{network.ToServer: "", network.ToClient: "1"} {
		p, _, through, direct := startProxy(t)
		if err := through.Ping(t.Context()).Err(); err != nil {
			t.Fatal(err)
		}
		p.Hold(dir == network.ToServer, dir == network.ToClient)
		done := make(chan error, 1)
		go func() { done <- incr(t, through) }()
		wantCounterEventually(t, direct, meanwhile)
		select {
		case err := <-done:
			t.Errorf("it did not wait: %v", err)
		case <-time.After(20 * time.Millisecond):
		}
		p.Hold(false, false)
		if err := <-done; err != nil {
			t.Error(err)
		}
		wantCounterEventually(t, direct, "1")
	}
}

func TestTrapFiresAfterTheReply(t *testing.T) {
	p, _, through, _ := startProxy(t)
	sprung := make(chan struct{})
	p.Trap(network.Reply, 2, func() { close(sprung) })
	for range 2 {
		select {
		case <-sprung:
			t.Error("too early")
		default:
		}
		if err := incr(t, through); err != nil {
			t.Fatal(err)
		}
	}
	<-sprung
}

func TestProxyRedirectsNewConnections(t *testing.T) {
	p, counts, through, direct := startProxy(t)
	other := redistest.Start(t, redistest.Flavours()[0], 1)[0]
	if err := incr(t, through); err != nil {
		t.Fatal(err)
	}
	p.Lead(other.Addr)
	p.Cut()
	for incr(t, through) != nil { // retry, since the client may still use the cut connection
		time.Sleep(time.Millisecond)
	}
	wantCounterEventually(t, other.Client(), "1")
	wantCounterEventually(t, direct, "1")
	if counts.Cut.Load() == 0 {
		t.Error("nothing was cut")
	}
}
