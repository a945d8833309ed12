package cas_test

import (
	"context"
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/cas"
)

// guessing returns a client of an EntrySwapper, which has just locked and unlocked the key "k".
func guessing(t *testing.T, s *server) *client {
	s.swapsEntries = true
	c := checked(t, s)
	time.Sleep(ms)
	cycle(t, c, "k")
	return c
}

func cycle(t *testing.T, c *client, key string) (requests int) {
	t.Helper()
	time.Sleep(ms)
	return c.count(func() { is(t, "Release", c.Release(t.Context(), acquire(t, c, lease(key, "a", time.Minute))), nil) })
}

func TestFreeCycleWithoutARead(t *testing.T) {
	for name, key := range map[string]func(int) string{
		"one key":  func(int) string { return "k" },
		"new keys": func(i int) string { return fmt.Sprint(i) },
	} {
		bubble(t, name, func(t *testing.T) {
			const cycles, seconds = 3000, 3
			c, requests := guessing(t, newServer(exact)), 0
			for i := range cycles {
				requests += cycle(t, c, key(i))
			}
			if most := 2*cycles + 2*seconds; requests > most { // a check of the queue reads the lock too
				t.Errorf("%d cycles took %d requests, want at most %d", cycles, requests, most)
			}
		})
	}
}

func TestWrongGuessesStop(t *testing.T) {
	bubble(t, "two clients take turns", func(t *testing.T) {
		s := newServer(exact)
		a, b := guessing(t, s), guessing(t, s)
		for i, want := range []int{4, 3, 3} {
			if got := cycle(t, a, "k"); got != want {
				t.Errorf("cycle %d took %d requests, want %d", i, got, want)
			}
			cycle(t, b, "k")
		}
	})
	bubble(t, "a key is seen held", func(t *testing.T) {
		s := newServer(exact)
		c := guessing(t, s)
		acquire(t, checked(t, s), lease("held", "b", time.Minute))
		refused(t, c, "held")
		cycle(t, c, "k")
		if got := c.count(func() { refused(t, c, "held") }); got != 1 {
			t.Errorf("a second refusal took %d requests", got)
		}
	})
}

// To a client that was suspended, it looks as if the store's clock had leapt.
func TestGuessedTermIsNeverShort(t *testing.T) {
	for _, leap := range []time.Duration{-time.Hour, 0, 40 * ms, 10 * time.Second} {
		for _, key := range []string{"k", "new"} {
			bubble(t, fmt.Sprint(key, " ", leap), func(t *testing.T) {
				s := newServer(exact)
				c := guessing(t, s)
				s.with(func() { s.offset += leap })
				acquire(t, c, lease(key, "a", time.Minute))
				time.Sleep(time.Minute - ms)
				refused(t, checked(t, s), key)
				time.Sleep(60 * ms)
				acquire(t, checked(t, s), lease(key, "b", time.Minute))
			})
		}
	}
}

// The store loses another client's grant, long after the guesser has last read its clock.
func TestGuessedTokenRisesAfterALoss(t *testing.T) {
	for _, key := range []string{"k", "new"} {
		for _, leap := range []time.Duration{-10 * ms, 0, 40 * ms} {
			bubble(t, fmt.Sprint(key, " ", leap), func(t *testing.T) {
				s := newServer(exact)
				c, other := guessing(t, s), checked(t, s)
				time.Sleep(20*time.Second + 500*ms)
				var before map[string]cas.Entry
				s.with(func() { before, s.offset = maps.Clone(s.rows), leap })
				var last backend.Token
				for _, by := range []*client{other, c, other} {
					var got backend.Lease
					if n := by.count(func() { got = acquire(t, by, lease(key, "b", time.Minute)) }); by == c && n != 1 {
						t.Errorf("the guessed grant took %d requests", n)
					}
					if got.Token <= last {
						t.Errorf("the token %d came after %d", got.Token, last)
					}
					last = got.Token
					time.Sleep(10 * time.Microsecond)
					s.with(func() { s.rows = maps.Clone(before) })
				}
			})
		}
	}
}

func TestGuessKeepsTheRulesOfARead(t *testing.T) {
	for _, ahead := range []time.Duration{-time.Hour, 10 * ms, time.Hour} {
		bubble(t, fmt.Sprint("a floor of ", ahead), func(t *testing.T) {
			c, want := guessing(t, newServer(exact)), lease("new", "a", time.Minute)
			time.Sleep(ms)
			want.Token = backend.Token(time.Now().Add(ahead).UnixMicro())
			if got := acquire(t, c, want); got.Token < want.Token {
				t.Errorf("got the token %d, want at least %d", got.Token, want.Token)
			}
		})
	}
	for _, reader := range []bool{false, true} {
		bubble(t, fmt.Sprint("others see the token, reader ", reader), func(t *testing.T) {
			s := newServer(exact)
			c, want := guessing(t, s), lease("new", "a", time.Minute)
			want.Reader = reader
			time.Sleep(ms)
			var got backend.Lease
			requests := c.count(func() { got = acquire(t, c, want) })
			seen, err := checked(t, s).Inspect(t.Context(), "new")
			if err != nil || requests != 1 || seen.Token != got.Token || got.First != got.Token || int64(got.Token) != time.Now().UnixMicro() {
				t.Errorf("%d requests got %+v, and others see %+v, %v", requests, got, seen, err)
			}
		})
	}
	bubble(t, "a write that arrives in the next second does not skip the check of the queue", func(t *testing.T) {
		c := guessing(t, newServer(exact))
		time.Sleep(time.Until(time.Now().Truncate(time.Second).Add(990 * ms)))
		cycle(t, c, "k")
		var keys []string
		c.setRoute(func(_ context.Context, r request) error {
			time.Sleep(20 * ms)
			keys = append(keys, r.key)
			r.apply()
			return nil
		})
		acquire(t, c, lease("k", "a", time.Minute))
		if !strings.Contains(fmt.Sprint(keys), "distmutex-line/") {
			t.Errorf("the grant asked for %q, and not for the queue", keys)
		}
	})
	bubble(t, "an edited record stays", func(t *testing.T) {
		s := newServer(exact)
		c := guessing(t, s)
		s.with(func() { s.rows["k"] = cas.Entry{Data: []byte("?"), Version: s.rows["k"].Version} })
		_, err := c.Acquire(t.Context(), lease("k", "b", time.Minute))
		is(t, "Acquire", err, cas.ErrBadRecord)
	})
	bubble(t, "an owner that has transferred is refused", func(t *testing.T) {
		c := guessing(t, newServer(exact))
		from := acquire(t, c, lease("k", "from", time.Minute))
		to, err := c.Transfer(t.Context(), from, lease("k", "to", time.Minute))
		is(t, "Transfer", err, nil)
		is(t, "Release", c.Release(t.Context(), to), nil)
		time.Sleep(ms)
		_, err = c.Acquire(t.Context(), lease("k", "from", time.Minute))
		is(t, "Acquire", err, backend.ErrHeld)
	})
	bubble(t, "Release cancels a grant that is under way", func(t *testing.T) {
		s := newServer(exact)
		c, want := guessing(t, s), lease("k", "b", time.Minute)
		time.Sleep(ms)
		deliver := c.delay("k", "swap")
		ctx, cancel := context.WithTimeout(t.Context(), ms)
		defer cancel()
		_, err := c.Acquire(ctx, want)
		is(t, "Acquire", err, context.DeadlineExceeded)
		is(t, "Release", c.Release(t.Context(), want), nil)
		if !deliver() {
			t.Fatal("no write was delayed")
		}
		acquire(t, checked(t, s), lease("k", "c", time.Minute))
	})
}
