package client

import (
	"context"
	"io"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	goredis "github.com/redis/go-redis/v9"
)

const requestTime = 30 * time.Millisecond

// longestOverlappingCall starts a call every interval for the given time, and returns how long the
// slowest took. Each call has to return want.
func longestOverlappingCall(t *testing.T, c *Client, interval, length time.Duration, want error) (longest time.Duration) {
	var mu sync.Mutex
	var calls sync.WaitGroup
	for range length / interval {
		calls.Go(func() {
			began := time.Now()
			if err := sendSlowRequest(t, t.Context(), c, requestTime); err != want {
				t.Errorf("got %v, want %v", err, want)
			}
			mu.Lock()
			defer mu.Unlock()
			longest = max(longest, time.Since(began))
		})
		time.Sleep(interval)
	}
	calls.Wait()
	return longest
}

func mustConnect(t *testing.T, c *Client) {
	t.Helper()
	if err := sendSlowRequest(t, t.Context(), c, requestTime); err != nil {
		t.Fatal(err)
	}
}

func TestOverlappingCallsDoNotWaitForDials(t *testing.T) {
	for name, c := range map[string]struct {
		dialTime time.Duration
		down     bool
		maxDials int32
		lastWait time.Duration // the longest call once the dials have had their time
	}{
		"dials are slow": {dialTime: 300 * time.Millisecond, maxDials: 3, lastWait: requestTime},
		"dials hang":     {dialTime: time.Minute, maxDials: 3, lastWait: 2 * requestTime},
		"dials fail":     {down: true, maxDials: 4, lastWait: 2 * requestTime},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, "pipeline", func(t *testing.T, s *slowServer, client *Client) {
				mustConnect(t, client)
				s.dialTime = c.dialTime
				s.down.Store(c.down)
				for _, want := range []time.Duration{2 * requestTime, c.lastWait} {
					if got := longestOverlappingCall(t, client, 11*time.Millisecond, 1800*time.Millisecond, nil); got > want {
						t.Errorf("a call took %v, want %v at most", got, want)
					}
				}
				if got := s.dials.Load() - 1; got > c.maxDials {
					t.Errorf("got %d further dials, want %d at most", got, c.maxDials)
				}
			})
		})
	}
}

// A request waits behind a silent connection, and its first dials come to nothing.
func TestWaitingRequestGetsThroughOnceDialsWork(t *testing.T) {
	for name, c := range map[string]struct {
		dialTime time.Duration
		down     bool
		maxDials int32
	}{
		"dials hang": {dialTime: time.Minute, maxDials: 3},
		"dials fail": {down: true, maxDials: 17},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, "pipeline", func(t *testing.T, s *slowServer, client *Client) {
				mustConnect(t, client)
				s.dialTime = c.dialTime
				s.down.Store(c.down)
				go sendSlowRequest(t, context.Background(), client, time.Minute)
				synctest.Wait()
				go func() {
					time.Sleep(1550 * time.Millisecond)
					s.repaired.Store(true)
				}()
				if got := longestOverlappingCall(t, client, time.Second, time.Second, nil); got > 3*time.Second {
					t.Errorf("the call took %v, want 3s at most", got)
				}
				if got := s.dials.Load() - 1; got > c.maxDials {
					t.Errorf("got %d further dials, want %d at most", got, c.maxDials)
				}
			})
		})
	}
}

// A connection in its handshake is nothing to wait for. Calls that did wait would reach their
// deadlines before they learn that the server hangs up.
func TestCallsDoNotWaitForEachOthersHandshakes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const hangUpAfter = 90 * time.Millisecond
		o := new(slowServer).options()
		o.Dialer = func(context.Context, string, string) (net.Conn, error) {
			near, far := net.Pipe()
			go io.Copy(io.Discard, far)
			time.AfterFunc(hangUpAfter, func() { far.Close() })
			return near, nil
		}
		c := newOwning(goredis.NewClient(o))
		defer c.Close()
		if got := longestOverlappingCall(t, c, 25*time.Millisecond, time.Second, io.EOF); got != hangUpAfter {
			t.Errorf("a call took %v, want %v", got, hangUpAfter)
		}
	})
}

func TestCallAfterOneHangUpDoesNotWaitForADial(t *testing.T) {
	inBubble(t, "pipeline", func(t *testing.T, s *slowServer, c *Client) {
		longestOverlappingCall(t, c, 11*time.Millisecond, time.Second, nil)
		s.dialTime = time.Minute
		quit := goredis.NewCmd(t.Context(), "quit")
		if _ = c.Do(t.Context(), quit); !IsHangUp(quit.Err()) {
			t.Fatalf("got %v, want a hang-up", quit.Err())
		}
		synctest.Wait()
		if got := longestOverlappingCall(t, c, time.Second, time.Second, nil); got != requestTime {
			t.Errorf("the next call took %v, want %v", got, requestTime)
		}
	})
}

func TestRequestBehindASilentConnectionGetsThroughASlowLogin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const loginTime = 1300 * time.Millisecond
		o := new(slowServer).options()
		o.OnConnect = func(ctx context.Context, _ *goredis.Conn) error {
			time.Sleep(loginTime)
			return ctx.Err()
		}
		c := newOwning(goredis.NewClient(o))
		defer time.Sleep(time.Hour) // let the server send its last replies
		defer c.Close()
		mustConnect(t, c)
		go sendSlowRequest(t, context.Background(), c, time.Minute)
		synctest.Wait()
		want := loginTime + 2*requestTime // the dial's command, and the request itself
		if got := longestOverlappingCall(t, c, time.Second, time.Second, nil); got > want {
			t.Errorf("the call took %v, want %v at most", got, want)
		}
	})
}

func TestCallsUseTheMainPoolWhileThePoolForPipelinesIsStuck(t *testing.T) {
	for option, size := range map[int]int{0: goredis.DefaultPipelinePoolSize, 3: 3} {
		synctest.Test(t, func(t *testing.T) {
			o := new(slowServer).options()
			o.PipelinePoolSize = option
			redis := goredis.NewClient(o)
			defer time.Sleep(time.Hour) // let the server send its last replies
			defer redis.Close()
			c := New(redis)
			mustConnect(t, c)
			go sendSlowRequest(t, context.Background(), c, time.Minute)
			synctest.Wait()
			for range size - 1 { // the program's own pipelines
				pipe := redis.Pipeline()
				pipe.Do(t.Context(), "after", "1m")
				go pipe.Exec(t.Context())
				synctest.Wait()
			}

			mustConnect(t, c)
			if got := longestOverlappingCall(t, c, 2*requestTime, 10*requestTime, nil); got != requestTime {
				t.Errorf("a pool of %d: a call took %v, want %v", size, got, requestTime)
			}
		})
	}
}

// oldAddressConn discards what is written to it once the server has moved.
type oldAddressConn struct {
	net.Conn
	moved chan struct{}
}

func (c oldAddressConn) Write(p []byte) (int, error) {
	if isClosed(c.moved) {
		return len(p), nil
	}
	return c.Conn.Write(p)
}

func TestCallsGoOnAfterTheIdleConnectionsOfBothPoolsFallSilent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const idleConns = 10 // in each pool
		s := new(slowServer)
		moved := make(chan struct{})
		o := s.options()
		o.PipelinePoolSize = idleConns
		o.PoolSize = 2 * idleConns
		o.Dialer = func(context.Context, string, string) (net.Conn, error) {
			if isClosed(moved) {
				return s.accept(), nil
			}
			return oldAddressConn{s.accept(), moved}, nil
		}
		redis := goredis.NewClient(o)
		defer time.Sleep(time.Hour) // let the server send its last replies
		defer redis.Close()
		for range idleConns {
			pipe := redis.Pipeline()
			pipe.Do(t.Context(), "after", "1ms")
			go pipe.Exec(t.Context())
			go redis.Do(t.Context(), "after", "1ms")
			synctest.Wait()
		}
		time.Sleep(time.Second)

		close(moved)
		c := New(redis)
		go sendSlowRequest(t, context.Background(), c, requestTime)
		time.Sleep(time.Second)
		mustConnect(t, c)
	})
}
