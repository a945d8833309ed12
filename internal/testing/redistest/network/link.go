package network

import (
	"bufio"
	"bytes"
	"net"
	"sync"
	"sync/atomic"
	"time"
)

// link is one connection through a proxy.
type link struct {
	p               *Proxy
	ends            [2]*net.TCPConn // indexed by ToServer and ToClient
	once            sync.Once
	closed          chan struct{}
	nextReplyLoss   atomic.Pointer[plannedLoss]
	awaitsLockReply atomic.Bool
	subscribed      atomic.Bool
	clientWriteMu   sync.Mutex
}

// chunk is data that was read together, and the time at which to deliver it.
type chunk struct {
	requests []request
	replies  []byte
	moments  []Moment // the events that count towards a Trap when replies is delivered
	opaque   []byte   // raw data, used instead of the fields above by an opaque proxy
	due      time.Time
}

// forwarder has the functions that read and pass on the data of one direction of a link.
type forwarder struct {
	read func(*bufio.Reader) (chunk, error)
	pass func(chunk) bool
}

// opaqueForwarder returns a forwarder that copies raw bytes without parsing them.
func (l *link) opaqueForwarder(dir int) forwarder {
	buf := make([]byte, 16<<10)
	return forwarder{
		read: func(in *bufio.Reader) (chunk, error) {
			n, err := in.Read(buf)
			return chunk{opaque: bytes.Clone(buf[:n])}, err
		},
		pass: func(pc chunk) bool {
			_, err := l.ends[dir].Write(pc.opaque)
			return err == nil
		},
	}
}

// run carries requests and replies until either end closes.
func (l *link) run() {
	ways := [2]forwarder{ToServer: {l.readRequests, l.passRequests}, ToClient: {l.readReplies, l.passReplies}}
	if l.p.opaque {
		ways = [2]forwarder{ToServer: l.opaqueForwarder(ToServer), ToClient: l.opaqueForwarder(ToClient)}
	}
	var wg sync.WaitGroup
	for dir, way := range ways {
		c := make(chan chunk, 1024)
		wg.Go(func() { l.read(dir, way.read, c) })
		wg.Go(func() { l.write(dir, way.pass, c) })
	}
	wg.Wait()
}

// end closes both connections. A hard end resets them, as a crash does.
func (l *link) end(hard bool) {
	l.once.Do(func() {
		close(l.closed)
		for _, c := range l.ends {
			if hard {
				c.SetLinger(0)
			}
			c.Close()
		}
	})
}

// read reads chunks from one end, sets when each is due, and sends them to out.
func (l *link) read(dir int, next func(*bufio.Reader) (chunk, error), out chan<- chunk) {
	defer close(out)
	in := bufio.NewReaderSize(l.ends[1-dir], 64<<10)
	for {
		pc, err := next(in)
		pc.due = time.Now().Add(l.p.pickDelay(dir))
		if len(pc.requests)+len(pc.replies)+len(pc.opaque) > 0 {
			select {
			case out <- pc:
			case <-l.closed:
				return
			}
		}
		if err != nil {
			return
		}
	}
}

// write delivers chunks when they are due, and closes the link after the last chunk.
func (l *link) write(dir int, pass func(chunk) bool, in <-chan chunk) {
	for pc := range in {
		if !l.waitUntilDeliverable(dir, pc.due) || !pass(pc) {
			l.end(true)
			return
		}
	}
	if l.waitUntilDeliverable(dir, time.Time{}) {
		l.end(false)
	}
}

// waitUntilDeliverable waits until data is due and the direction is not held. It returns false if
// the link has closed.
func (l *link) waitUntilDeliverable(dir int, due time.Time) bool {
	if wait := time.Until(due); wait > 0 {
		select {
		case <-time.After(wait):
		case <-l.closed:
			return false
		}
	}
	for {
		l.p.mu.Lock()
		held, changed := l.p.trafficHeld[dir], l.p.changed
		l.p.mu.Unlock()
		if !held {
			return true
		}
		select {
		case <-changed:
		case <-l.closed:
			return false
		}
	}
}
