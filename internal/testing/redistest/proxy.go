package redistest

import (
	"strings"
	"testing"

	"github.com/distmutex/distmutex/internal/testing/redistest/network"
)

// Proxy is a faulty network in front of a server.
type Proxy = network.Proxy

// Unused returns an address on loopback at which nobody listens, and reserves it until the test
// ends.
func Unused(tb testing.TB) string {
	tb.Helper()
	claim, err := network.Reserve()
	if err != nil {
		tb.Fatalf("no free port on loopback: %v", err)
	}
	tb.Cleanup(func() { claim.Close() })
	return claim.LocalAddr().String()
}

// HideServers makes the proxies rewrite replies, replacing the address servers[i] with the address
// of proxies[i]. Otherwise a Sentinel or Cluster client would learn the servers' real addresses,
// and bypass the proxies.
func HideServers(servers []string, proxies []*Proxy) {
	var pairs []string
	for i, addr := range servers {
		// Replace only the port. All reserved ports have five digits, so the reply keeps its
		// length, as Rewrite requires.
		_, direct, _ := strings.Cut(addr, ":")
		_, proxied, _ := strings.Cut(proxies[i].Addr, ":")
		for _, before := range portPrefixes {
			pairs = append(pairs, before+direct, before+proxied)
		}
	}
	addresses := strings.NewReplacer(pairs...)
	for _, p := range proxies {
		p.Rewrite(addresses)
	}
}

// portPrefixes has the texts that precede a server's port in a reply.
var portPrefixes = []string{
	"127.0.0.1:",          // MOVED and ASK
	"127.0.0.1\r\n:",      // CLUSTER SLOTS
	"$0\r\n\r\n:",         // CLUSTER SLOTS of a lone node, which does not know its address
	"port\r\n:",           // CLUSTER SHARDS
	"127.0.0.1 ",          // +switch-master
	"127.0.0.1\r\n$5\r\n", // SENTINEL GET-MASTER-ADDR-BY-NAME
	"port\r\n$5\r\n",      // SENTINEL SENTINELS and REPLICAS
}

// NewProxy puts a proxy in front of the server at target until the test ends.
func NewProxy(tb testing.TB, target string) *Proxy {
	tb.Helper()
	p, err := network.New(target, 1, nil)
	if err != nil {
		tb.Fatalf("listen for a proxy: %v", err)
	}
	tb.Cleanup(p.Close)
	return p
}
