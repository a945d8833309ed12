package cas_test

import (
	"context"
	"fmt"
	"maps"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/cas"
)

// newGuessingClient returns a client of an EntrySwapper, which has just locked and unlocked the key
// "k".
func newGuessingClient(t *testing.T, s *fakeServer) *client {
	s.supportsSwapEntry = true
	c := newCheckedClient(t, s)
	time.Sleep(ms)
	countLockUnlockRequests(t, c, "k")
	return c
}

func countLockUnlockRequests(t *testing.T, c *client, key string) (requests int) {
	t.Helper()
	time.Sleep(ms)
	return c.countRequests(func() {
		wantErrorIs(t, "Release", c.Release(t.Context(), mustAcquire(t, c, newLease(key, "a", time.Minute))), nil)
	})
}

func TestFreeKeyIsLockedAndReleasedWithoutARead(t *testing.T) {
	for name, key := range map[string]func(int) string{
		"one key":  func(int) string { return "k" },
		"new keys": func(i int) string { return fmt.Sprint(i) },
	} {
		runInBubble(t, name, func(t *testing.T) {
			const cycles, seconds = 3000, 3
			c, requests := newGuessingClient(t, newFakeServer(fineClockResolution)), 0
			for i := range cycles {
				requests += countLockUnlockRequests(t, c, key(i))
			}
			// The limit allows for checks of the queue, which read the lock too.
			if most := 2*cycles + 2*seconds; requests > most {
				t.Errorf("%d cycles took %d requests, want at most %d", cycles, requests, most)
			}
		})
	}
}

func TestGuessingStopsAfterAWrongGuess(t *testing.T) {
	runInBubble(t, "two clients take turns", func(t *testing.T) {
		s := newFakeServer(fineClockResolution)
		a, b := newGuessingClient(t, s), newGuessingClient(t, s)
		for i, want := range []int{4, 3, 3} {
			if got := countLockUnlockRequests(t, a, "k"); got != want {
				t.Errorf("cycle %d took %d requests, want %d", i, got, want)
			}
			countLockUnlockRequests(t, b, "k")
		}
	})
	runInBubble(t, "a key is seen held", func(t *testing.T) {
		s := newFakeServer(fineClockResolution)
		c := newGuessingClient(t, s)
		mustAcquire(t, newCheckedClient(t, s), newLease("held", "b", time.Minute))
		wantRefused(t, c, "held")
		countLockUnlockRequests(t, c, "k")
		if got := c.countRequests(func() { wantRefused(t, c, "held") }); got != 1 {
			t.Errorf("a second refusal took %d requests", got)
		}
	})
}

// The client wrongly guesses that the key has no record. It need not remember that create, since
// the store refuses a duplicate that arrives after a sweep.
func TestWrongGuessOfANewKeyIsNotRemembered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFakeServer(fineClockResolution)
		c, other := newGuessingClient(t, s), newCheckedClient(t, s)
		lockAndRelease(t, other, "used")
		var duplicate func()
		c.intercept("used", "swap", 0, func(_ context.Context, r request) error {
			duplicate = r.apply
			return cas.ErrConflict
		})
		if got := countLockUnlockRequests(t, c, "used"); got != 4 {
			t.Fatalf("the cycle took %d requests, want the 4 of a wrong guess", got)
		}
		if n := c.LateCreates(); n != 0 {
			t.Errorf("the client remembers %d creates, want none", n)
		}

		time.Sleep(30 * time.Minute)
		lockAndRelease(t, other, "new")
		duplicate()
		if record := s.data("used"); record != "" {
			t.Errorf("got the record %s after the sweep and the duplicate, want none", record)
		}
	})
}

// The store's clock jumps. A client that was suspended sees the same effect. Even if the client
// grants a lease from its outdated estimate of that clock, the lease must last its whole TTL.
func TestGrantWithoutAReadNeverExpiresEarly(t *testing.T) {
	for _, leap := range []time.Duration{-time.Hour, 0, 40 * ms, 10 * time.Second} {
		for _, key := range []string{"k", "new"} {
			runInBubble(t, fmt.Sprint(key, " ", leap), func(t *testing.T) {
				s := newFakeServer(fineClockResolution)
				c := newGuessingClient(t, s)
				s.withLock(func() { s.clockOffset += leap })
				mustAcquire(t, c, newLease(key, "a", time.Minute))
				time.Sleep(time.Minute - ms)
				wantRefused(t, newCheckedClient(t, s), key)
				time.Sleep(60 * ms)
				mustAcquire(t, newCheckedClient(t, s), newLease(key, "b", time.Minute))
			})
		}
	}
}

// The store loses another client's grant, long after this client has last read the store's clock.
// This client's next token must still be larger than the lost token.
func TestGrantWithoutAReadHasALargerTokenAfterDataLoss(t *testing.T) {
	for _, key := range []string{"k", "new"} {
		for _, leap := range []time.Duration{-10 * ms, 0, 40 * ms} {
			runInBubble(t, fmt.Sprint(key, " ", leap), func(t *testing.T) {
				s := newFakeServer(fineClockResolution)
				c, other := newGuessingClient(t, s), newCheckedClient(t, s)
				time.Sleep(20*time.Second + 500*ms)
				var before map[string]cas.Entry
				s.withLock(func() { before, s.clockOffset = maps.Clone(s.records), leap })
				var last backend.Token
				for _, by := range []*client{other, c, other} {
					var got backend.Lease
					if n := by.countRequests(func() { got = mustAcquire(t, by, newLease(key, "b", time.Minute)) }); by == c && n != 1 {
						t.Errorf("the guessed grant took %d requests", n)
					}
					if got.Token <= last {
						t.Errorf("the token %d came after %d", got.Token, last)
					}
					last = got.Token
					time.Sleep(10 * time.Microsecond)
					s.withLock(func() { s.records = maps.Clone(before) })
				}
			})
		}
	}
}

func TestGrantWithoutAReadKeepsAllGuarantees(t *testing.T) {
	for _, ahead := range []time.Duration{-time.Hour, 10 * ms, time.Hour} {
		runInBubble(t, fmt.Sprint("a floor of ", ahead), func(t *testing.T) {
			c, want := newGuessingClient(t, newFakeServer(fineClockResolution)), newLease("new", "a", time.Minute)
			time.Sleep(ms)
			want.Token = backend.Token(time.Now().Add(ahead).UnixMicro())
			if got := mustAcquire(t, c, want); got.Token < want.Token {
				t.Errorf("got the token %d, want at least %d", got.Token, want.Token)
			}
		})
	}
	for _, reader := range []bool{false, true} {
		runInBubble(t, fmt.Sprint("others see the token, reader ", reader), func(t *testing.T) {
			s := newFakeServer(fineClockResolution)
			c, want := newGuessingClient(t, s), newLease("new", "a", time.Minute)
			want.Reader = reader
			time.Sleep(ms)
			var got backend.Lease
			requests := c.countRequests(func() { got = mustAcquire(t, c, want) })
			seen, err := newCheckedClient(t, s).Inspect(t.Context(), "new")
			if err != nil || requests != 1 || seen.Token != got.Token || got.First != got.Token || int64(got.Token) != time.Now().UnixMicro() {
				t.Errorf("%d requests got %+v, and others see %+v, %v", requests, got, seen, err)
			}
		})
	}
	runInBubble(t, "a write that arrives in the next second does not skip the check of the queue", func(t *testing.T) {
		c := newGuessingClient(t, newFakeServer(fineClockResolution))
		time.Sleep(time.Until(time.Now().Truncate(time.Second).Add(990 * ms)))
		countLockUnlockRequests(t, c, "k")
		var keys []string
		c.setRoute(func(_ context.Context, r request) error {
			time.Sleep(20 * ms)
			keys = append(keys, r.key)
			r.apply()
			return nil
		})
		mustAcquire(t, c, newLease("k", "a", time.Minute))
		if !strings.Contains(fmt.Sprint(keys), "distmutex-line/") {
			t.Errorf("the grant asked for %q, and not for the queue", keys)
		}
	})
	runInBubble(t, "an edited record stays", func(t *testing.T) {
		s := newFakeServer(fineClockResolution)
		c := newGuessingClient(t, s)
		s.withLock(func() { s.records["k"] = cas.Entry{Data: []byte("?"), Version: s.records["k"].Version} })
		_, err := c.Acquire(t.Context(), newLease("k", "b", time.Minute))
		wantErrorIs(t, "Acquire", err, cas.ErrBadRecord)
	})
	runInBubble(t, "an owner that has transferred is refused", func(t *testing.T) {
		c := newGuessingClient(t, newFakeServer(fineClockResolution))
		from := mustAcquire(t, c, newLease("k", "from", time.Minute))
		to, err := c.Transfer(t.Context(), from, newLease("k", "to", time.Minute))
		wantErrorIs(t, "Transfer", err, nil)
		wantErrorIs(t, "Release", c.Release(t.Context(), to), nil)
		time.Sleep(ms)
		_, err = c.Acquire(t.Context(), newLease("k", "from", time.Minute))
		wantErrorIs(t, "Acquire", err, backend.ErrHeld)
	})
	runInBubble(t, "Release cancels a grant that is under way", func(t *testing.T) {
		s := newFakeServer(fineClockResolution)
		c, want := newGuessingClient(t, s), newLease("k", "b", time.Minute)
		time.Sleep(ms)
		deliver := c.delayRequest("k", "swap")
		ctx, cancel := context.WithTimeout(t.Context(), ms)
		defer cancel()
		_, err := c.Acquire(ctx, want)
		wantErrorIs(t, "Acquire", err, context.DeadlineExceeded)
		wantErrorIs(t, "Release", c.Release(t.Context(), want), nil)
		if !deliver() {
			t.Fatal("no write was delayed")
		}
		mustAcquire(t, newCheckedClient(t, s), newLease("k", "c", time.Minute))
	})
}
