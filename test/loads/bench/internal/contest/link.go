package contest

import (
	"bytes"
	"context"
	"io"
	"net"
	"sync/atomic"
	"time"
)

// delayLink is a TCP proxy that adds latency to a server, and needs no privileges. It delays only
// the replies, which to a client looks the same as half the delay in each direction.
type delayLink struct {
	addr, server string
	listener     net.Listener
	toRedis      bool
	delay        atomic.Int64 // nanoseconds
	requests     atomic.Int64 // commands that clients have sent; counted only for Redis
	frozen       atomic.Bool  // the server accepts no connections
}

// startLink starts a relay to server, which runs until h finishes.
func (h *fakeTB) startLink(on storeKind, server string, delay time.Duration) *delayLink {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		h.Fatal(err)
	}
	h.Cleanup(func() { listener.Close() })
	l := &delayLink{addr: listener.Addr().String(), server: server, listener: listener, toRedis: on == onRedis}
	l.delay.Store(int64(delay))
	go func() {
		for {
			client, err := listener.Accept()
			if err != nil {
				return
			}
			go l.relay(client)
		}
	}()
	return l
}

// relay serves one connection until either side closes it.
func (l *delayLink) relay(client net.Conn) {
	defer client.Close()
	if l.frozen.Load() {
		// Don't dial: the dials would hang for minutes, and use up the process's file descriptors.
		io.Copy(io.Discard, client)
		return
	}
	alarm, err := newPreciseTimer()
	if err != nil {
		return
	}
	defer alarm.Close()
	server, err := net.Dial("tcp", l.server)
	if err != nil {
		return
	}
	go func() {
		defer server.Close()
		passedOn := io.TeeReader(client, server)
		if l.toRedis {
			countRequests(passedOn, &l.requests)
		}
		io.Copy(io.Discard, passedOn)
	}()
	type packet struct {
		data []byte
		due  time.Time
	}
	underWay := make(chan packet, 1024)
	go func() {
		defer close(underWay)
		for buf := make([]byte, 32<<10); ; {
			n, err := server.Read(buf)
			if err != nil {
				return
			}
			underWay <- packet{bytes.Clone(buf[:n]), time.Now().Add(time.Duration(l.delay.Load()))}
		}
	}()
	for p := range underWay {
		if alarm.sleep(time.Until(p.due)) != nil {
			client.Close()
		}
		// Ignore a write error. On a broken connection the copy above ends too, and then closes the
		// connection to the server.
		client.Write(p.data)
	}
}

// linkDelays holds the measured delays of a link, in microseconds.
type linkDelays struct {
	added       float64 // the time that the link adds to a round trip
	read, write float64 // the total time of the cheapest read and write
}

// calibrate reduces the configured delay by the proxy's own overhead, and returns the measured
// latencies. It finds the overhead by timing requests with and without the proxy.
func (l *delayLink) calibrate(ctx context.Context, direct, linked timedRequests) (d linkDelays, err error) {
	const corrections = 2
	want := l.delay.Load()
	for i := range corrections + 1 {
		near, err := direct.read.median(ctx)
		if err != nil {
			return d, err
		}
		if d.read, err = linked.read.median(ctx); err != nil {
			return d, err
		}
		d.added = d.read - near
		if i < corrections {
			l.delay.Store(min(max(l.delay.Load()+want-int64(d.added*1000), 0), want))
		}
	}
	if linked.write != nil {
		d.write, err = linked.write.median(ctx)
	}
	return d, err
}
