package etcdtest

import (
	"bytes"
	"io"
	"net"
	"sync"
	"testing"
)

// peerNetwork puts a proxy in front of each member's peer port. The first request on each Raft
// connection identifies the sender, so the proxies can cut a member's outgoing connections as well
// as its incoming ones.
type peerNetwork struct {
	wg sync.WaitGroup

	mu        sync.Mutex
	cutOffURL string // the URL of the member that is cut off
	links     map[*peerLink]bool
}

// peerLink is a connection between two members.
type peerLink struct {
	targetURL    string
	firstRequest []byte
	conn         net.Conn
}

func (l *peerLink) involves(url string) bool {
	return url != "" && (l.targetURL == url || bytes.Contains(l.firstRequest, []byte("X-Peerurls: "+url+"\r\n")))
}

func newPeerNetwork(t testing.TB) *peerNetwork {
	n := &peerNetwork{links: make(map[*peerLink]bool)}
	t.Cleanup(n.wg.Wait) // runs after the members have exited
	return n
}

// proxy starts a proxy that forwards to addr, and returns the proxy's URL.
func (n *peerNetwork) proxy(t testing.TB, addr string) string {
	t.Helper()
	listener, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { listener.Close() })
	url := "http://" + listener.Addr().String()
	n.wg.Go(func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			n.wg.Go(func() { n.forward(&peerLink{targetURL: url, conn: conn}, addr) })
		}
	})
	return url
}

func (n *peerNetwork) forward(l *peerLink, addr string) {
	defer l.conn.Close()
	buf := make([]byte, 4096)
	size, err := l.conn.Read(buf)
	if l.firstRequest = buf[:size]; err != nil || !n.admit(l) {
		return
	}
	defer func() {
		n.mu.Lock()
		defer n.mu.Unlock()
		delete(n.links, l)
	}()
	server, err := net.Dial("tcp4", addr)
	if err != nil {
		return
	}
	n.wg.Go(func() {
		defer server.Close()
		_, _ = server.Write(l.firstRequest)
		_, _ = io.Copy(server, l.conn)
	})
	_, _ = io.Copy(l.conn, server)
}

func (n *peerNetwork) admit(l *peerLink) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if l.involves(n.cutOffURL) {
		return false
	}
	n.links[l] = true
	return true
}

func (n *peerNetwork) cutOff(url string) (heal func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.cutOffURL = url
	for l := range n.links {
		if l.involves(url) {
			l.conn.Close()
		}
	}
	return func() { n.cutOff("") }
}
