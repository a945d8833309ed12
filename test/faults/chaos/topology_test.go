package main

import (
	"context"
	"fmt"
	"net"
	"slices"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/internal/testing/redistest"
	"github.com/distmutex/distmutex/internal/testing/redistest/network"
)

// Clients must dial only their proxies, even after a failover. A direct connection to a server
// would bypass the injected network faults.
func TestClientsDialOnlyTheirProxies(t *testing.T) {
	effort.Long(t, "chaos")
	for _, on := range []topology{sentinels, cluster} {
		t.Run(string(on), func(t *testing.T) {
			c := smallConfig(t, redistest.Redis8)
			c.Topology = on
			c.Only = []string{"planned failover"}
			w := newWorld(t, c)
			s := w.clients[0]
			client := clientsOf(s.config, func(o *goredis.UniversalOptions) {
				o.ReadTimeout = time.Minute
				o.Dialer = func(ctx context.Context, kind, addr string) (net.Conn, error) {
					if !slices.ContainsFunc(s.proxies, func(p *network.Proxy) bool { return p.Addr == addr }) {
						t.Errorf("the client dials %s, want one of its proxies", addr)
					}
					return new(net.Dialer).DialContext(ctx, kind, addr)
				}
			})[0]
			defer client.Close()
			write := func() {
				for i := range c.Keys {
					w.await("a write succeeds", func() bool { return client.Incr(t.Context(), fmt.Sprint("k", i)).Err() == nil })
				}
			}

			write()
			before := w.nodesWithRole(primary)
			n := newNemesis(w)
			n.inject(n.begin(t.Context(), n.pickFault(), 1))
			if slices.Equal(w.nodesWithRole(primary), before) {
				t.Errorf("the primaries are still %v after a failover", before)
			}
			write()
		})
	}
}
