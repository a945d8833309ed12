package redistest

import (
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/alicebob/miniredis/v2/server"
)

// startMiniredis starts n miniredis servers. It installs ExpiryHook in each, since miniredis does
// not expire keys by itself as time passes.
func startMiniredis(tb testing.TB, n int) []*Server {
	tb.Helper()
	var all []*Server
	for range n {
		m, ahead := RunMiniredis(tb), new(atomic.Int64)
		m.Server().SetPreHook(ExpiryHook(m, func() time.Time { return time.Now().Add(time.Duration(ahead.Load())) }))
		all = append(all, &Server{Addr: m.Addr(), Flavour: Miniredis, tb: tb, miniredisClockOffset: ahead})
	}
	return all
}

// RunMiniredis is miniredis.RunT, except that CloseMiniredis closes the server when the test ends.
func RunMiniredis(tb testing.TB) *miniredis.Miniredis {
	tb.Helper()
	m := miniredis.RunT(tb)
	tb.Cleanup(func() { CloseMiniredis(m) })
	return m
}

// CloseMiniredis closes m once its running commands have ended. m.Close alone makes a running INFO
// panic, and a backend may send INFO in the background.
func CloseMiniredis(m *miniredis.Miniredis) {
	if s := m.Server(); s != nil {
		m.CtxCancel()
		s.Close()
	}
	m.Close()
}

// ExpiryHook returns a hook that makes keys expire in miniredis. Before each command, it sets the
// server's time from clock, and reduces all TTLs by the time that has passed. So a key never
// expires early, even if the machine stalls. With a ticker instead, a key that was set during a
// stall would lose the whole stall from its TTL.
func ExpiryHook(m *miniredis.Miniredis, clock func() time.Time) server.Hook {
	var mu sync.Mutex
	var conns sync.Map // the keys are *server.Peer
	last := clock()
	return func(c *server.Peer, _ string, _ ...string) bool {
		if _, known := conns.Load(c); !known {
			// Skip commands that a Lua script issues, because miniredis holds its mutex while a
			// script runs. Such commands come from an unknown peer whose Ctx is already set.
			if c.Ctx != nil {
				return false
			}
			conns.Store(c, nil)
			c.OnDisconnect(func() { conns.Delete(c) })
		}
		mu.Lock()
		defer mu.Unlock()
		now := clock()
		m.SetTime(now)
		m.FastForward(now.Sub(last))
		last = now
		return false
	}
}
