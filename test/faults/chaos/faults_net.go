package main

import (
	"syscall"
	"time"

	"github.com/distmutex/distmutex/internal/testing/redistest/network"
)

// baseFaultRate is the probability of each kind of fault for a message.
const baseFaultRate = 0.003

func (n *nemesis) setMessageFaultRate(share float64) {
	for _, s := range n.world.clients {
		for _, p := range s.proxies {
			p.Random(messageFaultRates(share))
		}
	}
}

func messageFaultRates(share float64) network.Rates {
	// A fault in a message that the server pushes does not close the connection, so such faults can
	// be more frequent.
	pushes := min(20*share, 0.25)
	return network.Rates{
		LoseRequest: share, LoseReply: share, Late: share, Twice: share,
		LosePush: pushes, LatePush: pushes, TwicePush: pushes,
	}
}

func (n *nemesis) client(s *injection) *clientSlot { return n.world.clients[s.Client] }

func degradeClientNetwork(n *nemesis, s *injection) {
	set := func(share float64) {
		for _, p := range n.client(s).proxies {
			p.Random(messageFaultRates(share))
		}
	}
	set(0.05)
	s.pause(100*ms, 2*n.TTL)
	set(baseFaultRate)
}

func slowDownNode(n *nemesis, s *injection) {
	delay := time.Duration(1+s.rng.IntN(60)) * ms
	n.eachProxyTo(s.Nodes[0], func(p *network.Proxy) { p.Delay(delay, delay); p.Jitter(delay) })
	s.pause(100*ms, 3*n.TTL)
	n.eachProxyTo(s.Nodes[0], func(p *network.Proxy) { p.Delay(0, 0); p.Jitter(0) })
}

// silence holds back the messages of the proxies for a while, in the directions that there and back
// select. The held messages are then either lost or delivered late.
func (n *nemesis) silence(s *injection, there, back bool, proxies []*network.Proxy) {
	for _, p := range proxies {
		p.Hold(there, back)
	}
	s.pause(50*ms, 5*n.TTL/2)
	for _, p := range proxies {
		if s.rng.IntN(2) == 0 {
			p.Cut()
		}
		p.Hold(false, false)
	}
}

func (n *nemesis) proxiesTo(node int) (proxies []*network.Proxy) {
	n.eachProxyTo(node, func(p *network.Proxy) { proxies = append(proxies, p) })
	return proxies
}

func cutNode(n *nemesis, s *injection) {
	if s.rng.IntN(2) == 0 {
		n.silence(s, true, true, n.proxiesTo(s.Nodes[0]))
		return
	}
	n.eachProxyTo(s.Nodes[0], func(p *network.Proxy) { p.Refuse(true); p.Cut() })
	s.pause(50*ms, 2*n.TTL)
	n.eachProxyTo(s.Nodes[0], func(p *network.Proxy) { p.Refuse(false) })
}

func cutOneWay(n *nemesis, s *injection) {
	there := s.rng.IntN(2) == 0
	n.silence(s, there, !there, n.proxiesTo(s.Nodes[0]))
}

func cutClient(n *nemesis, s *injection) {
	some := s.rng.Perm(n.Nodes)[:1+s.rng.IntN(max(1, n.Nodes/2))]
	var proxies []*network.Proxy
	for _, node := range some {
		proxies = append(proxies, n.client(s).proxies[node])
	}
	n.silence(s, true, true, proxies)
}

// partitionProxies returns the proxies that a partition cuts. Half of the clients still reach the
// middle node and two others. The rest reach the middle node and the remaining two.
func (n *nemesis) partitionProxies(middle int) (proxies []*network.Proxy) {
	for i, c := range n.world.clients {
		for far := range 2 {
			node := (middle + 1 + far + 2*(i%2)) % n.Nodes
			proxies = append(proxies, c.proxies[node])
		}
	}
	return proxies
}

func bridgePartition(n *nemesis, s *injection) {
	s.Client = -1
	n.silence(s, true, true, n.partitionProxies(s.rng.IntN(n.Nodes)))
}

// duringBridgePartition returns a fault that partitions the network so that the two sides share one
// node, the bridge. It waits for holders to lock that node, and then calls forget to erase the
// node's data.
func duringBridgePartition(forget func(*nemesis, *injection)) func(*nemesis, *injection) {
	return func(n *nemesis, s *injection) {
		s.Client = -1
		cut := n.partitionProxies(s.Nodes[0])
		for _, p := range cut {
			p.Hold(true, true)
		}
		s.pause(n.TTL, 2*n.TTL)
		forget(n, s)
		s.pause(n.TTL/2, n.TTL)
		for _, p := range cut {
			p.Hold(false, false)
		}
	}
}

func pauseClient(n *nemesis, s *injection) {
	c := n.client(s)
	c.signal(syscall.SIGSTOP)
	s.pause(20*ms, 5*n.TTL/2)
	c.signal(syscall.SIGCONT)
}

// atRandomMessage calls act just after a request, a reply or a push has been forwarded, or after
// one TTL if no such message comes.
func (n *nemesis) atRandomMessage(s *injection, act func()) {
	hit := make(chan struct{})
	primaries := n.nodesWithRole(primary)
	p := n.client(s).proxies[primaries[s.rng.IntN(len(primaries))]]
	at := network.Moment(s.rng.IntN(network.Moments))
	p.Trap(at, 1+s.rng.IntN(10), func() {
		act()
		close(hit)
	})
	select {
	case <-hit:
	case <-time.After(n.TTL):
		p.Trap(at, 0, nil)
		act()
	}
}

func pauseAtMessage(n *nemesis, s *injection) {
	c := n.client(s)
	n.atRandomMessage(s, func() { c.signal(syscall.SIGSTOP) })
	s.pause(20*ms, 5*n.TTL/2)
	c.signal(syscall.SIGCONT)
}

func killClient(n *nemesis, s *injection) {
	n.client(s).kill()
	n.restartClient(s)
}

func killAtMessage(n *nemesis, s *injection) {
	c := n.client(s)
	n.atRandomMessage(s, func() { c.signal(syscall.SIGKILL) })
	c.kill()
	n.restartClient(s)
}

func (n *nemesis) restartClient(s *injection) {
	s.pause(0, 500*ms)
	if err := n.client(s).start(n.Dir); err != nil {
		n.tb.Errorf("start client %d again: %v", s.Client, err)
	}
}
