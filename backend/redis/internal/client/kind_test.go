package client_test

import (
	"bufio"
	"context"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend/redis/internal/client"
)

// explainNonTLSServer returns the result of ExplainKind for a rediss URL that leads to a fake
// server without TLS. The server calls answer once it has read a request.
func explainNonTLSServer(ctx context.Context, t *testing.T, answer func(net.Conn)) error {
	t.Helper()
	var served sync.WaitGroup
	defer served.Wait()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	served.Go(func() {
		nc, err := l.Accept()
		if err != nil {
			return
		}
		defer nc.Close()
		if _, err := bufio.NewReader(nc).ReadString('\n'); err == nil {
			answer(nc)
		}
	})
	redis, err := client.FromURL("rediss://"+l.Addr().String()+"?dial_timeout=1h", nil)
	if err != nil {
		t.Fatal(err)
	}
	defer redis.Close()
	return redis.ExplainKind(ctx, io.EOF)
}

func TestTLSDiagnosisUsesTheURLsDialTimeout(t *testing.T) {
	t.Parallel()
	err := explainNonTLSServer(t.Context(), t, func(nc net.Conn) {
		time.Sleep(1500 * time.Millisecond) // longer than the default
		_, _ = io.WriteString(nc, "+PONG\r\n")
	})
	if err == nil || !strings.Contains(err.Error(), "does not speak TLS") {
		t.Errorf("got %v, want the advice to do without TLS", err)
	}
}

func TestTLSDiagnosisOfASilentServerEndsWithItsContext(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	err := explainNonTLSServer(ctx, t, func(nc net.Conn) {
		cancel()
		_ = nc.SetDeadline(time.Now().Add(time.Minute))
		if _, err := io.Copy(io.Discard, nc); err != nil {
			t.Errorf("the diagnosis did not hang up: %v", err)
		}
	})
	if err != nil {
		t.Errorf("got %v, want no explanation", err)
	}
}
