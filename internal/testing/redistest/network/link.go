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
	p       *Proxy
	ends    [2]*net.TCPConn // by the direction that leads to them
	once    sync.Once
	gone    chan struct{}
	losing  atomic.Pointer[loss] // of the next reply
	awaited atomic.Bool          // the next reply is a lock's
	hears   atomic.Bool          // it has subscribed to channels
	writing sync.Mutex           // to the client
}

// parcel is data that was read together, and the time at which to deliver it.
type parcel struct {
	requests []request
	replies  []byte
	moments  []Moment // of the replies
	opaque   []byte   // in place of all those, if the proxy knows no protocol
	due      time.Time
}

// way is one direction of a link.
type way struct {
	read func(*bufio.Reader) (parcel, error)
	pass func(parcel) bool
}

// opaqueWay carries bytes as they come.
func (l *link) opaqueWay(dir int) way {
	buf := make([]byte, 16<<10)
	return way{
		read: func(in *bufio.Reader) (parcel, error) {
			n, err := in.Read(buf)
			return parcel{opaque: bytes.Clone(buf[:n])}, err
		},
		pass: func(pc parcel) bool {
			_, err := l.ends[dir].Write(pc.opaque)
			return err == nil
		},
	}
}

// run carries requests and replies until either end closes.
func (l *link) run() {
	ways := [2]way{ToServer: {l.readRequests, l.passRequests}, ToClient: {l.readReplies, l.passReplies}}
	if l.p.opaque {
		ways = [2]way{ToServer: l.opaqueWay(ToServer), ToClient: l.opaqueWay(ToClient)}
	}
	var wg sync.WaitGroup
	for dir, way := range ways {
		c := make(chan parcel, 1024)
		wg.Go(func() { l.read(dir, way.read, c) })
		wg.Go(func() { l.write(dir, way.pass, c) })
	}
	wg.Wait()
}

// end closes both connections. A hard end resets them, as a crash does.
func (l *link) end(hard bool) {
	l.once.Do(func() {
		close(l.gone)
		for _, c := range l.ends {
			if hard {
				c.SetLinger(0)
			}
			c.Close()
		}
	})
}

// read takes what one end sends.
func (l *link) read(dir int, next func(*bufio.Reader) (parcel, error), out chan<- parcel) {
	defer close(out)
	in := bufio.NewReaderSize(l.ends[1-dir], 64<<10)
	for {
		pc, err := next(in)
		pc.due = time.Now().Add(l.p.drawDelay(dir))
		if len(pc.requests)+len(pc.replies)+len(pc.opaque) > 0 {
			select {
			case out <- pc:
			case <-l.gone:
				return
			}
		}
		if err != nil {
			return
		}
	}
}

// write delivers parcels when they are due, and after the last one closes the link.
func (l *link) write(dir int, pass func(parcel) bool, in <-chan parcel) {
	for pc := range in {
		if !l.arrive(dir, pc.due) || !pass(pc) {
			l.end(true)
			return
		}
	}
	if l.arrive(dir, time.Time{}) {
		l.end(false)
	}
}

// arrive waits until data is due and the direction is not held. It returns false if the link has
// closed.
func (l *link) arrive(dir int, due time.Time) bool {
	if wait := time.Until(due); wait > 0 {
		select {
		case <-time.After(wait):
		case <-l.gone:
			return false
		}
	}
	for {
		l.p.mu.Lock()
		held, changed := l.p.held[dir], l.p.changed
		l.p.mu.Unlock()
		if !held {
			return true
		}
		select {
		case <-changed:
		case <-l.gone:
			return false
		}
	}
}
