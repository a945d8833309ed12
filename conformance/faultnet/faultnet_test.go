package faultnet_test

import (
	"bufio"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/conformance"
	"github.com/distmutex/distmutex/conformance/faultnet"
)

// echoServer is a server that greets, and then answers each line with itself.
type echoServer struct {
	addr    string
	arrived chan string // each line, and "EOF" when a client hangs up
}

func newEchoServer(t *testing.T) *echoServer {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	e := &echoServer{listener.Addr().String(), make(chan string, 100)}
	var wg sync.WaitGroup
	t.Cleanup(func() { listener.Close(); wg.Wait() })
	wg.Go(func() {
		for c, err := listener.Accept(); err == nil; c, err = listener.Accept() {
			wg.Go(func() {
				defer c.Close()
				fmt.Fprintln(c, "hello")
				for in := bufio.NewScanner(c); in.Scan(); fmt.Fprintln(c, in.Text()) {
					e.arrived <- in.Text()
				}
				e.arrived <- "EOF"
			})
		}
	})
	return e
}

// wantReceived expects that exactly these lines have arrived since the last call.
func (e *echoServer) wantReceived(t *testing.T, want ...string) {
	t.Helper()
	var got []string
	for len(got) < len(want) || len(e.arrived) > 0 {
		select {
		case line := <-e.arrived:
			got = append(got, line)
		case <-time.After(time.Minute):
			t.Fatalf("the server saw %q, want %q", got, want)
		}
	}
	if !slices.Equal(got, want) {
		t.Fatalf("the server saw %q, want %q", got, want)
	}
}

// client exposes its link. It satisfies Backend, but its methods are never called.
type client struct {
	backend.Backend
	link *faultnet.Link
}

type rig struct {
	*echoServer
	conformance.Harness
	t *testing.T
	b backend.Backend
}

func newRig(t *testing.T) *rig {
	t.Parallel()
	r := &rig{echoServer: newEchoServer(t), t: t}
	r.Harness = faultnet.Harness(func(_ testing.TB, link *faultnet.Link) backend.Backend { return &client{link: link} })
	r.b = r.New(t)
	return r
}

type connection struct {
	net.Conn
	t  *testing.T
	in *bufio.Reader
}

// dial connects a client, and reads the greeting.
func (r *rig) dial(b backend.Backend) connection {
	r.t.Helper()
	c, err := b.(*client).link.DialContext(r.t.Context(), "tcp", r.addr)
	if err != nil {
		r.t.Fatal(err)
	}
	r.t.Cleanup(func() { c.Close() })
	conn := connection{c, r.t, bufio.NewReader(c)}
	conn.wantLine("hello")
	return conn
}

func (c connection) send(line string) connection {
	fmt.Fprintln(c, line)
	return c
}

func (c connection) read(limit time.Duration) (string, error) {
	c.SetReadDeadline(time.Now().Add(limit))
	return c.in.ReadString('\n')
}

func (c connection) wantLine(want string) {
	c.t.Helper()
	if got, err := c.read(time.Minute); got != want+"\n" {
		c.t.Fatalf("got %q, %v; want %q", got, err, want)
	}
}

func (c connection) wantBroken() {
	c.t.Helper()
	if got, err := c.read(time.Minute); err == nil || errors.Is(err, os.ErrDeadlineExceeded) {
		c.t.Fatalf("got %q, %v; want a broken connection", got, err)
	}
}

func (c connection) wantSilence() {
	c.t.Helper()
	if got, err := c.read(200 * time.Millisecond); !errors.Is(err, os.ErrDeadlineExceeded) {
		c.t.Fatalf("got %q, %v; want silence", got, err)
	}
}

func TestLoseReplyAfterLosesOnlyThatReply(t *testing.T) {
	r := newRig(t)
	lost := r.Faults.LoseReplyAfter(t, r.b, 1)
	c := r.dial(r.b) // the greeting does not count as an answer
	c.send("a").wantLine("a")
	c.send("b").wantBroken()
	r.wantReceived(t, "a", "b", "EOF")
	r.dial(r.b).send("c").wantLine("c")
	if !lost() {
		t.Error("no reply is reported as lost")
	}
}

func TestUntriggeredFaultsReportFalseAndAreRemoved(t *testing.T) {
	r := newRig(t)
	c := r.dial(r.b)
	if r.Faults.LoseReply(t, r.b, backend.Lease{})() || r.Faults.Delay(t, r.b, backend.Lease{})() {
		t.Error("a fault is reported without a request")
	}
	c.send("a").wantLine("a")
}

func TestDelayAfterLetsLaterRequestsOvertake(t *testing.T) {
	r := newRig(t)
	deliver := r.Faults.DelayAfter(t, r.b, 1)
	c := r.dial(r.b)
	c.send("a").wantLine("a")
	c.send("late").wantBroken()
	r.dial(r.b).send("b").wantLine("b")
	r.wantReceived(t, "a", "b")
	if !deliver() {
		t.Error("no request is reported as late")
	}
	r.wantReceived(t, "late", "EOF")
}

func TestHoldDeliversRequestsAfterTheClientDisconnects(t *testing.T) {
	r := newRig(t)
	c := r.dial(r.b)
	deliver := r.Faults.Hold(t, backend.Wrap(r.b, backend.Prefix("a layer")))
	c.send("held").wantSilence()
	c.Close()
	r.dial(r.Peer(t, r.b)).send("peer").wantLine("peer")
	r.wantReceived(t, "peer")
	deliver()
	r.wantReceived(t, "held", "EOF")
}

func TestPauseHoldsEveryClientAndOutlastsAHold(t *testing.T) {
	r := newRig(t)
	c, peer := r.dial(r.b), r.dial(r.Peer(t, r.b))
	deliver, resume := r.Faults.Hold(t, r.b), r.Faults.Pause(t, r.b)
	c.send("a")
	peer.send("b").wantSilence()
	deliver()
	c.wantSilence()
	r.wantReceived(t)
	resume()
	c.wantLine("a")
	peer.wantLine("b")
}

func TestCutOffTellsNeitherSide(t *testing.T) {
	r := newRig(t)
	c, cut := r.dial(r.b), r.Faults.CutOff(t, r.b, 1)
	c.send("a").wantLine("a")
	if cut() {
		t.Error("cut off before an answer was kept back")
	}
	c.send("b")
	r.wantReceived(t, "a", "b")
	for !cut() {
		time.Sleep(time.Millisecond)
	}
	c.send("c").wantSilence()
	c.Close()
	time.Sleep(100 * time.Millisecond)
	r.wantReceived(t)
}

func TestSlowDelaysAnswers(t *testing.T) {
	r := newRig(t)
	c, restore := r.dial(r.b), r.Faults.Slow(t, r.b, time.Hour)
	c.send("a")
	r.wantReceived(t, "a")
	c.wantSilence()
	restore()
	r.dial(r.b).send("b").wantLine("b")
}

func TestDisconnectBreaksOldAndNewConnections(t *testing.T) {
	r := newRig(t)
	c := r.dial(r.b)
	reconnect := r.Faults.Disconnect(t, r.b)
	c.wantBroken()
	if next, err := net.Dial("tcp", r.b.(*client).link.Proxy(r.addr)); err == nil {
		defer next.Close()
		connection{next, t, bufio.NewReader(next)}.wantBroken()
	}
	reconnect()
	r.dial(r.b).send("a").wantLine("a")
}
