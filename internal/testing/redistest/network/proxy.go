// Package network simulates a faulty network between clients and one server of the Redis protocol.
// Its proxy parses requests, so it can drop a request's reply, delay a request until its sender has
// given up, or deliver a request twice.
package network

import (
	"math/rand/v2"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// The directions of a connection.
const (
	ToServer = iota
	ToClient
)

// Proxy forwards connections to one server. Each client may have its own proxy, so that faults
// affect only that client. It is safe for concurrent use.
type Proxy struct {
	Addr string // where clients connect

	port   *net.UDPConn // reserves the port number, even while refusing connections
	counts *Counts
	wg     sync.WaitGroup
	closed chan struct{}
	opaque bool // see NewOpaque

	rewrite atomic.Pointer[strings.Replacer]

	mu           sync.Mutex
	target       string
	ln           net.Listener // nil while refusing connections, and after Close
	links        map[*link]bool
	delay        [2]time.Duration // indexed by direction
	jitter       time.Duration
	lag          lag
	traffic      Traffic
	trafficHeld  [2]bool       // indexed by direction
	changed      chan struct{} // closed when trafficHeld has changed
	losses       []*plannedLoss
	heldRequests []*heldRequest
	rng          *rand.Rand
	rates        Rates
	trap         trap
}

// New puts a proxy in front of the server at target. seed determines the faults that Random
// injects. The proxy counts those faults in counts, which may be nil.
func New(target string, seed uint64, counts *Counts) (*Proxy, error) {
	if counts == nil {
		counts = new(Counts)
	}
	return newProxy(target, seed, counts).start()
}

// NewOpaque puts a proxy in front of a server of any protocol. The proxy can delay, hold, cut and
// refuse connections, but it does not parse requests, so it can't count or drop them.
func NewOpaque(target string, seed uint64) (*Proxy, error) {
	p := newProxy(target, seed, new(Counts))
	p.opaque = true
	return p.start()
}

func newProxy(target string, seed uint64, counts *Counts) *Proxy {
	return &Proxy{
		counts: counts, closed: make(chan struct{}), target: target, links: make(map[*link]bool),
		changed: make(chan struct{}), rng: rand.New(rand.NewPCG(seed, 1)),
	}
}

// start reserves a port, and listens there.
func (p *Proxy) start() (*Proxy, error) {
	err := ErrPort
	for range 20 {
		if p.port, err = Reserve(); err != nil {
			break
		}
		p.Addr = p.port.LocalAddr().String()
		if err = p.listen(); err == nil {
			return p, nil
		}
		p.port.Close()
	}
	return nil, err
}

// Close closes all connections, and waits for the proxy's goroutines, including those that hold
// delayed messages.
func (p *Proxy) Close() {
	p.Refuse(true)
	close(p.closed)
	p.Cut()
	p.wg.Wait()
	p.port.Close()
}

// Delay sets the latency to the server (there) and from it (back). It does not limit the
// throughput.
func (p *Proxy) Delay(there, back time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.delay = [2]time.Duration{there, back}
}

// Jitter adds to each delay a random time up to most.
func (p *Proxy) Jitter(most time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.jitter = most
}

// lag is a delay that only some replies get.
type lag struct {
	share float64
	by    time.Duration
}

// Lag adds a delay to a share of what the server sends, as a busy machine does.
func (p *Proxy) Lag(share float64, by time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.lag = lag{share, by}
}

// pickDelay returns the time for which a message in that direction is held back.
func (p *Proxy) pickDelay(dir int) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	delay := p.delay[dir]
	if p.jitter > 0 {
		delay += time.Duration(p.rng.Int64N(int64(p.jitter) + 1))
	}
	if dir == ToClient && p.lag.share > 0 && p.rng.Float64() < p.lag.share {
		delay += p.lag.by
	}
	return delay
}

// Traffic is what has passed through a proxy.
type Traffic struct {
	Opened, Closed int // numbers of connections
	Requests       int // commands, also those in a pipeline
}

// Traffic returns the totals since the proxy's start.
func (p *Proxy) Traffic() Traffic {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.traffic
}

func (p *Proxy) countRequests(n int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.traffic.Requests += n
}

// Hold stops the traffic to the server (there), from it (back), or both. Connections are still
// accepted and stay open. Held data arrives when its direction is free again.
func (p *Proxy) Hold(there, back bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.trafficHeld = [2]bool{there, back}
	close(p.changed)
	p.changed = make(chan struct{})
}

// BlackHole is Hold for both directions.
func (p *Proxy) BlackHole(on bool) { p.Hold(on, on) }

// Cut resets every connection that is open now. What was on its way is lost.
func (p *Proxy) Cut() {
	// Wait for any fork in progress. Until a child process calls exec, it has a copy of each
	// socket, which would delay the reset.
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	p.mu.Lock()
	defer p.mu.Unlock()
	for l := range p.links {
		p.counts.Cut.Add(1)
		l.end(true)
	}
}

// Refuse makes the proxy refuse new connections, or accept them again if on is false. Existing
// connections stay open.
func (p *Proxy) Refuse(on bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case on == (p.ln == nil):
	case on:
		p.ln.Close()
		p.ln = nil
	default:
		if err := p.listen(); err != nil {
			panic(err) // the port is reserved, so this should not fail
		}
	}
}

// Lead directs new connections to another server. Open connections are not affected.
func (p *Proxy) Lead(target string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.target = target
}

// Rewrite replaces text in each reply and push, such as the addresses of other servers. A
// replacement must be as long as the original.
func (p *Proxy) Rewrite(r *strings.Replacer) { p.rewrite.Store(r) }

// listen opens the port. p.mu is held, or nobody else has p yet.
func (p *Proxy) listen() error {
	ln, err := net.Listen("tcp4", p.Addr)
	if err != nil {
		return err
	}
	p.ln = ln
	p.wg.Go(func() {
		for {
			c, err := ln.Accept()
			if err != nil {
				return // the listener was closed
			}
			p.wg.Go(func() { p.serve(c.(*net.TCPConn)) })
		}
	})
	return nil
}

func (p *Proxy) serve(client *net.TCPConn) {
	l := p.connect(client)
	if l == nil {
		client.SetLinger(0)
		client.Close()
		return
	}
	l.run()
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.links, l)
	p.traffic.Closed++
}

// connect links a client to the server. It returns nil if the server can't be reached.
func (p *Proxy) connect(client *net.TCPConn) *link {
	for {
		p.mu.Lock()
		target := p.target
		p.mu.Unlock()
		server, err := dial(target)
		if err != nil {
			return nil
		}
		p.mu.Lock()
		if p.target == target {
			defer p.mu.Unlock()
			l := &link{p: p, ends: [2]*net.TCPConn{ToServer: server, ToClient: client}, closed: make(chan struct{})}
			p.links[l] = true
			p.traffic.Opened++
			// A connection that was accepted just before Refuse must not outlive a Cut that has followed.
			if p.isClosed() || p.ln == nil {
				l.end(true)
			}
			return l
		}
		p.mu.Unlock()
		server.Close()
	}
}

func (p *Proxy) isClosed() bool {
	select {
	case <-p.closed:
		return true
	default:
		return false
	}
}

func dial(target string) (*net.TCPConn, error) {
	c, err := net.DialTimeout("tcp", target, 10*time.Second)
	if err != nil {
		return nil, err
	}
	return c.(*net.TCPConn), nil
}
