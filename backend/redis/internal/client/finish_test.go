package client

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	goredis "github.com/redis/go-redis/v9"
)

// slowServer is a server in a bubble. It answers "after D" with D, once that time has passed.
type slowServer struct {
	dialTime             time.Duration
	down                 atomic.Bool // the server refuses connections
	repaired             atomic.Bool // dials succeed at once, whatever dialTime and down say
	dials, dialsCutShort atomic.Int32
	closedConns          atomic.Int32 // connections that the client has closed
}

const testPoolSize = 10

func (s *slowServer) options() *goredis.Options {
	return &goredis.Options{
		Dialer: s.dial, Protocol: 2, DisableIdentity: true, MaintNotificationsConfig: noMaintNotifications(),
		MaxRetries: -1, DialerRetries: 1, DialTimeout: time.Hour, ReadTimeout: time.Hour, PipelinePoolSize: -1,
		PoolSize: testPoolSize,
	}
}

func (s *slowServer) dial(ctx context.Context, _, _ string) (net.Conn, error) {
	s.dials.Add(1)
	if s.repaired.Load() {
		return s.accept(), nil
	}
	select {
	case <-time.After(s.dialTime):
	case <-ctx.Done():
		s.dialsCutShort.Add(1)
		return nil, ctx.Err()
	}
	if s.down.Load() {
		return nil, &net.OpError{Op: "dial", Err: syscall.ECONNREFUSED}
	}
	return s.accept(), nil
}

func (s *slowServer) accept() net.Conn {
	near, far := net.Pipe()
	go s.serve(far)
	return near
}

func (s *slowServer) serve(conn net.Conn) {
	defer s.closedConns.Add(1)
	for lines := bufio.NewScanner(conn); lines.Scan(); {
		line := lines.Text()
		if d, err := time.ParseDuration(line); err == nil {
			time.AfterFunc(d, func() { fmt.Fprintf(conn, "+%s\r\n", line) })
		} else if strings.EqualFold(line, "hello") {
			fmt.Fprint(conn, "-ERR unknown command\r\n")
		} else if line == "time" {
			time.AfterFunc(requestTime, func() { fmt.Fprint(conn, "*2\r\n:1\r\n:1\r\n") })
		} else if line == "quit" {
			time.AfterFunc(requestTime, func() { conn.Close() })
		}
	}
}

// clientsByPath makes a client for each path that a request can take: a shared pipeline, or a
// pipeline of its own.
var clientsByPath = map[string]func(*slowServer) *Client{
	"pipeline": func(s *slowServer) *Client { return newOwning(goredis.NewClient(s.options())) },
	"alone": func(s *slowServer) *Client {
		return newOwning(struct{ goredis.UniversalClient }{goredis.NewClient(s.options())})
	},
}

func inBubble(t *testing.T, way string, test func(t *testing.T, s *slowServer, c *Client)) {
	t.Run(way, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			s := new(slowServer)
			c := clientsByPath[way](s)
			defer time.Sleep(2 * time.Hour) // let the server send its last replies
			defer c.Close()
			test(t, s, c)
		})
	})
}

// sendSlowRequest sends a request that is answered after d, and checks that the reply is its own.
func sendSlowRequest(t *testing.T, ctx context.Context, c *Client, d time.Duration) error {
	t.Helper()
	cmd := goredis.NewCmd(ctx, "after", d.String())
	if err := c.Do(ctx, cmd); err != nil {
		return err
	}
	if cmd.Err() == nil && cmd.Val() != d.String() {
		t.Errorf("got the reply %v, want %v", cmd.Val(), d)
	}
	return cmd.Err()
}

// cancelInFlight sends a request that is answered after d, and cancels it after a millisecond.
func cancelInFlight(t *testing.T, ctx context.Context, cancel func(), c *Client, d time.Duration) error {
	t.Helper()
	begun := time.Now()
	time.AfterFunc(time.Millisecond, cancel)
	err := sendSlowRequest(t, ctx, c, d)
	if took := time.Since(begun); !errors.Is(err, context.Canceled) || took != time.Millisecond {
		t.Errorf("got %v after %v, want context.Canceled after 1ms", err, took)
	}
	return err
}

func TestCancelledRequestIsLeftToFinish(t *testing.T) {
	for way := range clientsByPath {
		inBubble(t, way, func(t *testing.T, s *slowServer, c *Client) {
			s.dialTime = 20 * time.Millisecond // the first request is cancelled while it connects
			for range 3 {
				ctx, cancel := context.WithCancel(t.Context())
				err := cancelInFlight(t, ctx, cancel, c, 300*time.Millisecond)
				if err := WaitFor(t.Context(), Abandoned(err)); err != nil {
					t.Fatal(err)
				}
			}
			if err := sendSlowRequest(t, t.Context(), c, time.Millisecond); err != nil {
				t.Error(err)
			}
			if s.dials.Load() != 1 || s.dialsCutShort.Load() != 0 || s.closedConns.Load() != 0 {
				t.Errorf("got %d dials, %d cut short, and %d closed connections; want one dial", s.dials.Load(), s.dialsCutShort.Load(), s.closedConns.Load())
			}
		})
	}
}

func TestDrainWaitsForARequestThatIsLeftToFinish(t *testing.T) {
	for way := range clientsByPath {
		inBubble(t, way, func(t *testing.T, s *slowServer, c *Client) {
			begun := time.Now()
			ctx, cancel := context.WithCancel(t.Context())
			_ = cancelInFlight(t, ctx, cancel, c, 300*time.Millisecond)
			if err := c.Drain(t.Context()); err != nil || time.Since(begun) != 300*time.Millisecond {
				t.Errorf("got %v after %v, want nil after 300ms", err, time.Since(begun))
			}
		})
	}
}

func TestCancelledRequestStopsDialingAfterGracePeriod(t *testing.T) {
	for way := range clientsByPath {
		inBubble(t, way, func(t *testing.T, s *slowServer, c *Client) {
			s.dialTime = time.Minute
			ctx, cancel := context.WithCancel(t.Context())
			err := cancelInFlight(t, ctx, cancel, c, time.Millisecond)
			begun := time.Now()
			if err := WaitFor(t.Context(), Abandoned(err)); err != nil || time.Since(begun) != finishGrace {
				t.Errorf("got %v after %v, want nil after %v", err, time.Since(begun), finishGrace)
			}
		})
	}
}

// lateContext is a context that ends a moment after its deadline, as on a busy machine.
type lateContext struct{ context.Context }

func (c lateContext) Deadline() (time.Time, bool) {
	end, ok := c.Context.Deadline()
	return end.Add(-time.Millisecond), ok
}

func TestCallDoesNotEndBeforeItsContext(t *testing.T) {
	for way := range clientsByPath {
		inBubble(t, way, func(t *testing.T, _ *slowServer, c *Client) {
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
			defer cancel()
			err := sendSlowRequest(t, lateContext{ctx}, c, time.Second)
			if ctx.Err() == nil || !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("got %v while the context has %v, want context.DeadlineExceeded for both", err, ctx.Err())
			}
		})
	}
}
