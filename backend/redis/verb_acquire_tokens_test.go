package redis_test

import (
	"errors"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

func TestFloorRaisesTheTokenWithoutClamping(t *testing.T) {
	onEachServer(t, func(t *testing.T, s *redistest.Server) {
		b := newBackend(t, s.Client())
		want := newLease("k", 5*time.Second)
		first := mustAcquire(t, b, want)

		raise := want
		for _, floor := range []backend.Token{first.Token - 1, first.Token, first.Token + 1, first.Token + 1e9, 1<<52 + 1, 1<<53 - 2} {
			raise.Token = floor
			if got := mustAcquire(t, b, raise); got.Token != max(floor, first.Token) {
				t.Errorf("floor %d: got %d", floor, got.Token)
			}
		}
		raise.Token = 1
		last := mustAcquire(t, b, raise)
		if last.Token != 1<<53-2 {
			t.Errorf("a smaller floor lowered the token to %d", last.Token)
		}
		mustRelease(t, b, last)
		for want := last.Token + 1; want <= backend.MaxToken; want++ {
			next := mustAcquire(t, b, newLease("k", 20*time.Second))
			if next.Token != want {
				t.Errorf("got token %d, want %d", next.Token, want)
			}
			if err := b.Renew(t.Context(), next); err != nil {
				t.Error(err)
			}
			if again := mustAcquire(t, b, next); again.Token != want {
				t.Errorf("repeated: got token %d, want %d", again.Token, want)
			}
			mustRelease(t, b, next)
		}
		wantAcquireError(t, s, b, "after the last token")
	})
}

func TestMalformedCounterIsAnError(t *testing.T) {
	onEachServer(t, func(t *testing.T, s *redistest.Server) {
		c, ctx := s.Client(), t.Context()
		b := newBackend(t, c)
		for _, value := range []string{"9007199254740994", "9223372036854775807", "99999999999999999999", "x", "-5", "1.5", "", "1e3", "0x10", "nan", " 1"} {
			c.Set(ctx, redis.CounterKey("k"), value, time.Minute)
			wantAcquireError(t, s, b, value)
		}
		c.Del(ctx, redis.CounterKey("k"))
		c.HSet(ctx, redis.CounterKey("k"), "a", "hash")
		wantAcquireError(t, s, b, "a hash")
	})
}

// wantAcquireError checks that Acquire fails with an error other than ErrHeld, which names the key
// and the server, and that it leaves no lock.
func wantAcquireError(t *testing.T, s *redistest.Server, b *redis.Backend, why string) {
	t.Helper()
	_, err := b.Acquire(t.Context(), newLease("k", time.Second))
	var e *backend.Error
	if !errors.As(err, &e) || errors.Is(err, backend.ErrHeld) || e.Op != "acquire" || e.Key != "k" || e.Node != s.Addr {
		t.Errorf("%s: got %v, want an error that names key and server", why, err)
	}
	if got := lockKeys(t, s.Client()); len(got) != 0 {
		t.Errorf("%s: there are %q", why, got)
	}
}

func TestClockOfAClientMovesTokensByAQuarterOfMaxTTLAtMost(t *testing.T) {
	onEachServer(t, func(t *testing.T, s *redistest.Server) {
		b := newBackend(t, s.Client())
		const reach = backend.Token(30 * time.Second / 4 / time.Microsecond)
		now := func() backend.Token { return backend.Token(time.Now().UnixMicro()) }
		const slack = backend.Token(2 * time.Second / time.Microsecond)
		for _, tc := range []struct {
			name  string
			start time.Time
			want  backend.Token // relative to the server's clock
		}{
			{name: "right", start: time.Now(), want: 0},
			{name: "an hour ahead", start: time.Now().Add(time.Hour), want: reach},
			{name: "an hour behind", start: time.Now().Add(-time.Hour), want: -reach},
			{name: "in the year 9999", start: time.Date(9999, 1, 1, 0, 0, 0, 0, time.UTC), want: reach},
			{name: "before 1970", start: time.Unix(-1, 0), want: -reach},
			{name: "unset", start: time.Time{}, want: 0},
		} {
			l := newLease("key of a clock "+tc.name, time.Second)
			l.Start = tc.start
			got := mustAcquire(t, b, l)
			if d := got.Token - now() - tc.want; d < -slack || d > slack {
				t.Errorf("%s: token %d is %d µs from the server's clock, want about %d", tc.name, got.Token, got.Token-now(), tc.want)
			}
		}
	})
}

func TestTokensIncreaseOverExpiryStealWipeAndRestart(t *testing.T) {
	onEachServer(t, func(t *testing.T, s *redistest.Server) {
		c, ctx := s.Client(), t.Context()
		var last backend.Token
		check := func(after string, l backend.Lease) {
			t.Helper()
			if l.Token <= last {
				t.Errorf("after %s: token %d after %d", after, l.Token, last)
			}
			last = l.Token
		}
		b := newUnguardedBackend(t, c)
		hold := mustAcquire(t, b, newLease("k", 20*time.Millisecond))
		check("the start", hold)
		eventually(t, "the key expires", func() bool { return c.Exists(ctx, "k").Val() == 0 })
		hold = mustAcquire(t, b, newLease("k", time.Second))
		check("expiry", hold)
		c.Set(ctx, "k", "thief", time.Second)
		c.Del(ctx, "k")
		hold = mustAcquire(t, b, newLease("k", 20*time.Second))
		check("a steal", hold)
		mustRelease(t, b, hold)
		c.Del(ctx, redis.CounterKey("k"))
		hold = mustAcquire(t, newUnguardedBackend(t, c), newLease("k", time.Second))
		check("the loss of the counter, on another client", hold)
		s.Wipe()
		hold = mustAcquire(t, b, newLease("k", time.Second))
		check("a wipe", hold)
		if s.Flavour != redistest.Miniredis {
			s.Restart()
			hold = mustAcquire(t, b, newLease("k", time.Second))
			check("a restart", hold)
		}
	})
}
