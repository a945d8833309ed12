package redis_test

import (
	"context"
	"math/rand/v2"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"
)

// simNetwork is a simulated network between one process and a server in a synctest bubble.
type simNetwork struct {
	writes atomic.Int64 // how often the process has written

	*simServer

	mu     sync.Mutex
	random *rand.Rand

	// conns maps each connection to the network's end of the net.Pipe that leads to the process.
	conns map[*simConn]net.Conn

	maxDelay      time.Duration // the longest extra delay of a chunk
	silentUntil   time.Time     // nothing arrives before this time
	repliesToLose int
}

// client returns a client for the process. Its options keep go-redis from sleeping, or making a
// round trip, while it holds a mutex. If another goroutine waited for that mutex, the bubble's time
// would stop.
func (n *simNetwork) client(t *testing.T) *goredis.Client {
	return defaultClient(t, "127.0.0.1:0", func(o *goredis.Options) {
		o.Dialer, o.PoolSize = n.dial, 20
		o.MaxRetries, o.ReadTimeout, o.DialTimeout = 1, 300*time.Millisecond, 300*time.Millisecond
		o.DisableIdentity, o.DialerRetries = true, 1
		o.MaintNotificationsConfig = &maintnotifications.Config{Mode: maintnotifications.ModeDisabled}
	})
}

// injectFaults injects random faults into the network.
func (n *simNetwork) injectFaults(ctx context.Context, dice *rand.Rand) {
	upTo := func(d time.Duration) time.Duration { return time.Duration(dice.Int64N(int64(d))) }
	for ctx.Err() == nil {
		lasts := upTo(60 * time.Millisecond)
		n.mu.Lock()
		switch dice.IntN(5) {
		case 0:
			n.cut()
		case 1:
			lasts *= 8
			n.silentUntil = time.Now().Add(lasts)
		case 2:
			n.maxDelay = upTo(200 * time.Millisecond)
		case 3:
			n.repliesToLose = 1 + dice.IntN(3)
		}
		n.mu.Unlock()
		sleepUnlessDone(ctx, lasts)
		n.mu.Lock()
		n.maxDelay, n.repliesToLose = 0, 0
		n.mu.Unlock()
		sleepUnlessDone(ctx, upTo(500*time.Millisecond))
	}
}

// cut closes all of the process's connections. Data that it has sent still arrive. The caller holds
// n.mu.
func (n *simNetwork) cut() {
	for _, c := range n.conns {
		c.Close()
	}
}

func (n *simNetwork) dial(context.Context, string, string) (net.Conn, error) {
	server, err := n.simServer.dial()
	if err != nil {
		return nil, err
	}
	process, wire := net.Pipe()
	s := &simConn{simNetwork: n}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.conns == nil {
		n.conns = make(map[*simConn]net.Conn)
	}
	n.conns[s] = wire
	s.forwarders.Add(2)
	go s.forward(wire, server, false)
	go s.forward(server, wire, true)
	go func() {
		s.forwarders.Wait()
		n.mu.Lock()
		defer n.mu.Unlock()
		delete(n.conns, s)
	}()
	return writeCountingConn{process, &n.writes}, nil
}

// writeCountingConn is a connection that counts its writes.
type writeCountingConn struct {
	net.Conn
	writes *atomic.Int64
}

func (c writeCountingConn) Write(b []byte) (int, error) {
	c.writes.Add(1)
	return c.Conn.Write(b)
}

// simConn is a simulated connection, whose chunks arrive in order.
type simConn struct {
	*simNetwork
	forwarders sync.WaitGroup
}

type delayedChunk struct {
	bytes []byte
	due   time.Time
}

// forward copies data from one end to the other, with the network's delays, and then closes both
// ends.
func (s *simConn) forward(from, to net.Conn, answers bool) {
	defer s.forwarders.Done()
	defer from.Close() // this ends the reading goroutine
	pieces := make(chan delayedChunk, 1000)
	go func() {
		defer close(pieces)
		// Close the pipe when reading stops, so that writes to it fail instead of blocking. A
		// blocked writer may hold a mutex, and the synctest bubble's clock would then stop.
		defer from.Close()
		last := time.Now()
		for greeting := true; ; greeting = false {
			b := make([]byte, 4096)
			k, err := from.Read(b)
			if err != nil || !greeting && answers && s.dropsReply() {
				return
			}
			// Don't delay the first chunk, which is the handshake. go-redis holds a mutex while it
			// waits for the answer, which could stop the synctest bubble's clock.
			if !greeting {
				last = s.arrivalTime(last)
			}
			pieces <- delayedChunk{b[:k], last}
		}
	}()
	defer to.Close()
	for p := range pieces {
		time.Sleep(time.Until(p.due))
		if _, err := to.Write(p.bytes); err != nil {
			return
		}
	}
}

// arrivalTime returns when a chunk that is sent now arrives. last is the arrival time of the
// previous chunk.
func (s *simConn) arrivalTime(last time.Time) time.Time {
	s.simNetwork.mu.Lock()
	defer s.simNetwork.mu.Unlock()
	takes := 50*time.Microsecond + time.Duration(s.random.Int64N(int64(100*time.Microsecond)+int64(s.maxDelay)))
	at := time.Now()
	if s.silentUntil.After(at) {
		at = s.silentUntil
	}
	if at = at.Add(takes); at.Before(last) {
		return last
	}
	return at
}

func (s *simConn) dropsReply() bool {
	s.simNetwork.mu.Lock()
	defer s.simNetwork.mu.Unlock()
	s.repliesToLose--
	return s.repliesToLose >= 0
}
