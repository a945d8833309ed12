package progress

import (
	"bytes"
	"net"
	"time"
)

// RemoteDialer wraps dial so that its connections pass through a simulated link. Use it to connect
// a real client to a simulated or real server. Each Write on a connection counts as one request,
// and is delayed like a request that writes to the store. The result connections is the most
// connections that the client may open; zero means no limit.
func (p *Process) RemoteDialer(dial func() (net.Conn, error)) (remote func() (net.Conn, error), connections int) {
	l := p.newLink()
	return func() (net.Conn, error) {
		if p.isKilled() {
			return nil, errKilled
		}
		server, err := dial()
		if err != nil {
			return nil, err
		}
		client, wire := net.Pipe()
		go l.forward(server, wire, l.oneWay)
		go l.forward(wire, server, func() time.Duration {
			l.requests.Add(1)
			return l.oneWay() + l.extraWriteTime
		})
		return client, nil
	}, l.connections
}

// CountRequests switches the process to manual request counting, and returns the function to call
// for each request. Traffic on the process's earlier links is no longer counted. Use it for a
// client whose Writes don't correspond to requests.
func (p *Process) CountRequests() (count func()) {
	p.links = nil
	l := p.newLink()
	return func() { l.requests.Add(1) }
}

// packet is the data of one Write.
type packet struct {
	data []byte
	due  time.Time
}

// forward copies one direction of a connection, until the connection is closed or the process is
// killed.
func (l *link) forward(from, to net.Conn, delay func() time.Duration) {
	// Buffer the packets, so that a Write never blocks. Clients hold a mutex while they write, and
	// synctest's fake clock does not advance while a goroutine waits for a mutex.
	packets := make(chan packet, 4096)
	go readPackets(from, packets, delay)
	defer from.Close()
	defer to.Close()
	for {
		select {
		case <-l.process.killed:
			return
		case p, open := <-packets:
			if !open || l.process.isKilled() {
				return
			}
			time.Sleep(time.Until(p.due))
			if _, err := to.Write(p.data); err != nil {
				return
			}
		}
	}
}

// readPackets reads packets until from is closed, and gives each a delivery time. The first packet
// is not delayed, since a client may hold a mutex during its handshake, which would stall
// synctest's fake clock.
func readPackets(from net.Conn, packets chan<- packet, delay func() time.Duration) {
	defer close(packets)
	defer from.Close()
	buffer := make([]byte, 32<<10)
	for first := true; ; first = false {
		n, err := from.Read(buffer)
		if err != nil {
			return
		}
		p := packet{data: bytes.Clone(buffer[:n]), due: time.Now()}
		if !first {
			p.due = p.due.Add(delay())
		}
		packets <- p
	}
}
