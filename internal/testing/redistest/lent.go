package redistest

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
)

// sharedServer is an already running server that tests borrow in turn.
type sharedServer struct {
	addr     string
	borrower string // the name of the test that has the server; empty if it is free
}

var (
	sharedServersMu sync.Mutex
	serverReturned  = sync.NewCond(&sharedServersMu)
)

// addRunningServers adds the servers at addrs to the inventory, by the flavour that each reports.
func (inv *inventory) addRunningServers(addrs []string) {
	for _, addr := range addrs {
		addr = strings.TrimSpace(addr)
		f, err := flavourAt(addr)
		if err != nil {
			inv.notes = append(inv.notes, err.Error())
			continue
		}
		inv.running[f] = append(inv.running[f], &sharedServer{addr: addr})
	}
}

func flavourAt(addr string) (Flavour, error) {
	// Allow time for a container that is still starting.
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	c := newClient(addr)
	defer c.Close()
	for {
		info, err := c.Info(ctx, "server").Result()
		if err == nil {
			product, version := "redis", infoField(info, "redis_version")
			if infoField(info, "server_name") == "valkey" {
				product, version = "valkey", infoField(info, "valkey_version")
			}
			if f := flavourOf(product, version); f != "" {
				return f, nil
			}
			return "", fmt.Errorf("%s is %s %s, which no flavour fits", addr, product, version)
		}
		select {
		case <-ctx.Done():
			return "", fmt.Errorf("%s does not answer: %w", addr, err)
		case <-time.After(100 * time.Millisecond):
		}
	}
}

// infoField returns the value of one field in the output of INFO.
func infoField(info, name string) string {
	for line := range strings.Lines(info) {
		if v, ok := strings.CutPrefix(line, name+":"); ok {
			return strings.TrimSpace(v)
		}
	}
	return ""
}

// borrowServers waits for n of the servers and gives them back when the test ends.
func borrowServers(tb testing.TB, f Flavour, n int) []*Server {
	tb.Helper()
	all := foundServers().running[f]
	sharedServersMu.Lock()
	defer sharedServersMu.Unlock()
	for {
		var free []*sharedServer
		usable := 0
		for _, l := range all {
			if l.borrower == "" {
				free = append(free, l)
			}
			// Don't count servers that an enclosing test has borrowed, since they won't come back
			// while this test waits.
			if !strings.HasPrefix(tb.Name()+"/", l.borrower+"/") {
				usable++
			}
		}
		if usable < n {
			tb.Skipf("not checked: this takes %d more servers of %s, and %s has %d to give", n, f, serversEnv, usable)
		}
		if len(free) >= n {
			return claimServers(tb, f, free[:n])
		}
		serverReturned.Wait()
	}
}

func claimServers(tb testing.TB, f Flavour, ls []*sharedServer) []*Server {
	var all []*Server
	for _, l := range ls {
		l.borrower = tb.Name()
		all = append(all, &Server{Addr: l.addr, Flavour: f, tb: tb})
	}
	tb.Cleanup(func() {
		sharedServersMu.Lock()
		defer sharedServersMu.Unlock()
		for _, l := range ls {
			l.borrower = ""
		}
		serverReturned.Broadcast()
	})
	for _, s := range all {
		s.Wipe()
	}
	return all
}

// Patience is the time-out of a client in a test that is not about time-outs. A busy machine can
// stall for longer than go-redis's default.
const Patience = 30 * time.Second

func newClient(addr string) *goredis.Client {
	return goredis.NewClient(&goredis.Options{
		Addr:                  addr,
		Protocol:              2,
		MaxRetries:            -1,
		DialerRetries:         1,
		DialTimeout:           Patience,
		ReadTimeout:           Patience,
		ContextTimeoutEnabled: true,
		DisableIdentity:       true,
	})
}
