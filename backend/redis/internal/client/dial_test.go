package client

import (
	"context"
	"runtime"
	"testing"
	"time"
)

// askDeadServer makes a call every 10 ms for the time d. Each has to fail with the dial's error.
func askDeadServer(t *testing.T, s *slowServer, c *Client, d time.Duration) {
	t.Helper()
	s.down.Store(true)
	defer s.down.Store(false)
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
		if err := sendSlowRequest(t, t.Context(), c, time.Millisecond); !IsDial(err) {
			t.Fatalf("got %v, want the error of a dial", err)
		}
	}
}

func TestDeadServerIsDialledOnceASecond(t *testing.T) {
	inBubble(t, "pipeline", func(t *testing.T, s *slowServer, c *Client) {
		s.dialTime = time.Millisecond
		askDeadServer(t, s, c, 10*time.Second)
		if got := s.dials.Load(); got > testPoolSize+10 {
			t.Errorf("got %d dials in 10s, want at most %d", got, testPoolSize+10)
		}
		time.Sleep(time.Second)
		if err := sendSlowRequest(t, t.Context(), c, time.Millisecond); err != nil {
			t.Errorf("a second after the server's return: %v", err)
		}
	})
}

func TestHolderReachesAServerThatHasJustReturned(t *testing.T) {
	inBubble(t, "pipeline", func(t *testing.T, s *slowServer, c *Client) {
		s.dialTime = time.Millisecond
		askDeadServer(t, s, c, 2500*time.Millisecond)
		c.DialSoon()
		if err := sendSlowRequest(t, t.Context(), c, time.Millisecond); err != nil {
			t.Error(err)
		}
	})
}

func TestAbandonedDialFailureDoesNotFailTheNextCall(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("not checked: on Windows go-redis reuses a connection without a check, so the next call fails (doc/stores/redis.md)")
	}
	inBubble(t, "pipeline", func(t *testing.T, s *slowServer, c *Client) {
		s.dialTime = time.Second
		s.down.Store(true)
		ctx, cancel := context.WithCancel(t.Context())
		_ = cancelInFlight(t, ctx, cancel, c, time.Millisecond)
		time.Sleep(2 * s.dialTime)
		s.down.Store(false)
		if err := sendSlowRequest(t, t.Context(), c, time.Millisecond); err != nil {
			t.Error(err)
		}
	})
}
