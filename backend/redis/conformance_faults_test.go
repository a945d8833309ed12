package redis_test

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/conformance"
	"github.com/distmutex/distmutex/conformance/faultnet"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// clientRoutes is a testing.TB that also collects a client's address and proxy for each server, as
// it is passed from one server's harness to the next.
type clientRoutes struct {
	testing.TB
	addrs   []string
	proxies []*redistest.Proxy
}

// faultyNetworks returns a faulty network for each server, so that a fault can hit all nodes of a
// quorum at once. The first network's New makes a client that is registered with all of the
// networks.
//
// A client reaches a server through a faultnet link and then a proxy. The proxy is needed to aim a
// fault at one owner's requests. A link's fault hits whichever request comes next, which may be a
// handshake or belong to another lease.
func faultyNetworks(servers []*redistest.Server, connect func(t testing.TB, addrs []string) backend.Backend) (all []conformance.Harness, proxiesOf func(backend.Backend) []*redistest.Proxy) {
	// proxies maps each client to its proxies. A wrapper around the client could store them
	// instead, but would hide the client's support for batches.
	var proxies sync.Map
	all = make([]conformance.Harness, len(servers))
	for i, s := range servers {
		all[i] = faultnet.Harness(func(t testing.TB, link *faultnet.Link) backend.Backend {
			r := t.(clientRoutes)
			proxy := redistest.NewProxy(r.TB, s.Addr)
			r.addrs, r.proxies = append(r.addrs, link.Proxy(proxy.Addr)), append(r.proxies, proxy)
			if i+1 < len(all) {
				return all[i+1].New(r)
			}
			b := connect(r.TB, r.addrs)
			proxies.Store(b, r.proxies)
			r.Cleanup(func() { proxies.Delete(b) })
			return b
		})
	}
	return all, func(b backend.Backend) []*redistest.Proxy {
		found, _ := proxies.Load(b)
		return found.([]*redistest.Proxy)
	}
}

// serverDescription names the servers for the report.
func serverDescription(t testing.TB, servers []*redistest.Server) string {
	info := servers[0].Look().InfoMap(t.Context(), "server")
	name := string(servers[0].Flavour)
	if version := info.Item("Server", "valkey_version"); version != "" {
		name = "Valkey " + version
	} else if version := info.Item("Server", "redis_version"); version != "" {
		name = "Redis " + version
	}
	if len(servers) > 1 {
		return fmt.Sprintf("a quorum of %d nodes with %s", len(servers), name)
	}
	return name
}

// clockHarness returns a harness whose only fault is MoveClock. It moves the clock of a single
// server, or the clocks of as many servers as a quorum tolerates.
func clockHarness(t testing.TB, servers []*redistest.Server, open func(testing.TB) backend.Backend) conformance.Harness {
	h := conformance.Harness{
		New:  open,
		Peer: func(t testing.TB, _ backend.Backend) backend.Backend { return open(t) },

		Wakes:  true,
		Server: serverDescription(t, servers),
	}
	wrong := servers[:max(1, len(servers)/2)]
	for _, s := range wrong {
		if err := s.FixedClock(); err != nil {
			t.Logf("MoveClock is not offered: %v", err)
			return h
		}
	}
	h.Faults.MoveClock = func(_ testing.TB, _ backend.Backend, by time.Duration) {
		for _, s := range wrong {
			s.MoveClock(by)
		}
	}
	return h
}

// faultHarness returns a harness with server faults, in which each client has faulty networks of
// its own. servers is either one server with its data on disk, or a quorum. In a quorum, at most
// one server loses its data and at most two are frozen.
func faultHarness(t testing.TB, servers []*redistest.Server, connect func(t testing.TB, addrs []string) backend.Backend) conformance.Harness {
	nets, proxiesOf := faultyNetworks(servers, connect)
	h := clockHarness(t, servers, func(t testing.TB) backend.Backend { return nets[0].New(clientRoutes{TB: t}) })
	h.Faults.LoseReply = func(_ testing.TB, b backend.Backend, l backend.Lease) func() bool {
		return injectOnAll(proxiesOf(b), func(p *redistest.Proxy) func() bool {
			lost := p.LoseReply(1, l.Owner)
			return func() bool { return isClosed(lost) }
		})
	}
	h.Faults.LoseReplyAfter = func(t testing.TB, b backend.Backend, answers int) func() bool {
		return injectOnAll(nets, func(n conformance.Harness) func() bool { return n.Faults.LoseReplyAfter(t, b, answers) })
	}
	h.Faults.Delay = func(_ testing.TB, b backend.Backend, l backend.Lease) func() bool {
		return injectOnAll(proxiesOf(b), func(p *redistest.Proxy) func() bool { return p.KeepBack(l.Owner) })
	}
	h.Faults.DelayAfter = func(t testing.TB, b backend.Backend, answers int) func() bool {
		return injectOnAll(nets, func(n conformance.Harness) func() bool { return n.Faults.DelayAfter(t, b, answers) })
	}
	h.Faults.CutOff = func(t testing.TB, b backend.Backend, answers int) func() bool {
		return injectOnAll(nets, func(n conformance.Harness) func() bool { return n.Faults.CutOff(t, b, answers) })
	}
	h.Faults.Hold = func(t testing.TB, b backend.Backend) func() {
		return impairAll(nets, func(n conformance.Harness) func() { return n.Faults.Hold(t, b) })
	}
	h.Faults.Slow = func(t testing.TB, b backend.Backend, by time.Duration) func() {
		return impairAll(nets, func(n conformance.Harness) func() { return n.Faults.Slow(t, b, by) })
	}
	h.Faults.Disconnect = func(t testing.TB, b backend.Backend) func() {
		return impairAll(nets, func(n conformance.Harness) func() { return n.Faults.Disconnect(t, b) })
	}
	if len(servers) == 1 {
		h.Faults.NotApplicable = []string{"Minority"}
	}
	if servers[0].Flavour == redistest.Miniredis {
		return h
	}
	h.Faults.Pause = func(testing.TB, backend.Backend) func() { return freezeAll(servers) }
	h.Faults.Deny = func(t testing.TB, _ backend.Backend) func() {
		setRule := func(rule string) {
			for _, s := range servers {
				if err := s.Look().ACLSetUser(t.Context(), "default", rule).Err(); err != nil {
					t.Errorf("ACL SETUSER %s: %v", rule, err)
				}
			}
		}
		setRule("-@scripting")
		return func() { setRule("+@all") }
	}
	h.Faults.Crash = func(testing.TB, backend.Backend) func() {
		servers[0].Kill()
		return servers[0].Restart
	}
	if len(servers) == 1 {
		h.Faults.Forget = func(testing.TB, backend.Backend) { servers[0].Wipe() }
		return h
	}
	h.Faults.Forget = func(testing.TB, backend.Backend) { servers[0].Restart() }
	h.Faults.Minority = func(testing.TB, backend.Backend) func() { return freezeAll(servers[:len(servers)/2]) }
	return h
}

// injectOnAll sets a fault on the route to each server. The returned function ends the faults, and
// reports whether any of them has hit.
func injectOnAll[W any](ways []W, fault func(W) func() bool) func() bool {
	var all []func() bool
	for _, way := range ways {
		all = append(all, fault(way))
	}
	return func() (hit bool) {
		for _, end := range all {
			hit = end() || hit
		}
		return hit
	}
}

// impairAll starts a lasting fault on each network, and returns a function that ends them all.
func impairAll(nets []conformance.Harness, fault func(conformance.Harness) func()) (end func()) {
	ended := injectOnAll(nets, func(n conformance.Harness) func() bool {
		end := fault(n)
		return func() bool { end(); return true }
	})
	return func() { ended() }
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

func freezeAll(servers []*redistest.Server) (thaw func()) {
	for _, s := range servers {
		s.Freeze()
	}
	return func() {
		for _, s := range servers {
			s.Thaw()
		}
	}
}
