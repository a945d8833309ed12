// Package faultnet is a faulty network for package conformance. For any backend that reaches its
// store by TCP, it provides the faults LoseReply, LoseReplyAfter, Hold, Delay, DelayAfter, Slow,
// Disconnect, CutOff and Pause. The harness adds those that control the server, such as Crash.
//
// Each client connects through a [Link] of its own: a proxy on the loopback interface. The proxy
// knows no protocol, so it works under TLS too. To the proxy, an answer is the first bytes that a
// server sends after it has received data. It can't tell which lease a request is for, so LoseReply
// and Delay hit the client's next request, whichever that is.
//
// The network uses real sockets, so it does not work in a testing/synctest bubble.
package faultnet

import (
	"reflect"
	"sync"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/conformance"
)

// Harness returns a harness with New, Peer and the faults of the network. It calls open for each
// client. All clients must use the same store.
//
// open must make all of the client's connections through link, register its cleanup with t.Cleanup,
// and return a pointer or another comparable value. The caller may replace New and Peer with
// functions that wrap the clients in layers, if each layer has an Unwrap method.
func Harness(open func(t testing.TB, link *Link) backend.Backend) conformance.Harness {
	n := &network{open: open, clients: make(map[backend.Backend]*Link)}
	return conformance.Harness{
		New:  n.connect,
		Peer: func(t testing.TB, _ backend.Backend) backend.Backend { return n.connect(t) },
		Faults: conformance.Faults{
			LoseReply: func(t testing.TB, b backend.Backend, _ backend.Lease) func() bool {
				return n.linkOf(t, b).loseReply(0)
			},
			LoseReplyAfter: func(t testing.TB, b backend.Backend, answers int) func() bool {
				return n.linkOf(t, b).loseReply(answers)
			},
			Delay:      func(t testing.TB, b backend.Backend, _ backend.Lease) func() bool { return n.linkOf(t, b).delay(0) },
			DelayAfter: func(t testing.TB, b backend.Backend, answers int) func() bool { return n.linkOf(t, b).delay(answers) },
			CutOff:     func(t testing.TB, b backend.Backend, answers int) func() bool { return n.linkOf(t, b).cutOff(answers) },
			Slow:       func(t testing.TB, b backend.Backend, by time.Duration) func() { return n.linkOf(t, b).slow(by) },
			Hold:       func(t testing.TB, b backend.Backend) func() { return n.linkOf(t, b).hold() },
			Disconnect: func(t testing.TB, b backend.Backend) func() { return n.linkOf(t, b).disconnect() },
			Pause:      func(testing.TB, backend.Backend) func() { return n.pause() },
		},
	}
}

// network holds the links of all clients of one harness.
type network struct {
	open func(testing.TB, *Link) backend.Backend

	mu      sync.Mutex
	clients map[backend.Backend]*Link
}

func (n *network) connect(t testing.TB) backend.Backend {
	t.Helper()
	l := newLink(t)
	t.Cleanup(l.close) // runs after the client has closed
	b := n.open(t, l)
	if b == nil {
		return nil // the suite reports a nil client
	}
	if !reflect.ValueOf(b).Comparable() {
		t.Fatalf("faultnet: a client of type %T is not comparable: return a pointer to it", b)
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.clients[b] != nil {
		t.Fatalf("faultnet: open returned the same client twice: make a new one for each link")
	}
	n.clients[b] = l
	t.Cleanup(func() { // runs before the client closes
		l.endCutOff()
		n.mu.Lock()
		defer n.mu.Unlock()
		delete(n.clients, b)
	})
	return b
}

// linkOf returns the link of the client that b is or wraps.
func (n *network) linkOf(t testing.TB, b backend.Backend) *Link {
	t.Helper()
	n.mu.Lock()
	defer n.mu.Unlock()
	for inner := b; inner != nil; {
		if reflect.ValueOf(inner).Comparable() && n.clients[inner] != nil {
			return n.clients[inner]
		}
		layer, ok := inner.(interface{ Unwrap() backend.Backend })
		if !ok {
			break
		}
		inner = layer.Unwrap()
	}
	t.Fatalf("faultnet: a client of type %T was not made by this harness", b)
	return nil
}

// pause holds back the requests of all clients.
func (n *network) pause() (resume func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	var all []func()
	for _, l := range n.clients {
		all = append(all, l.hold())
	}
	return func() {
		for _, deliver := range all {
			deliver()
		}
	}
}
