package redis_test

import (
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/backend/redis/internal/guard"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// startWithMovableClock starts three servers, and returns a function that sets the third server's
// clock. It skips the test if that clock can't be moved.
func startWithMovableClock(t *testing.T, f redistest.Flavour) (servers []*redistest.Server, set func(d time.Duration)) {
	t.Helper()
	third := redistest.StartClocked(t, f, 1)[0]
	if err := third.FixedClock(); err != nil {
		t.Skip("not checked: ", err)
	}
	return append(redistest.Start(t, f, 2), third), third.SetClock
}

// withMovableClock runs test on three servers of each flavour, with a function that sets the third
// server's clock.
func withMovableClock(t *testing.T, test func(t *testing.T, s []*redistest.Server, set func(time.Duration))) {
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		redistest.NeedsControl(t, f)
		// Run in parallel only with the other flavours, since the terms are short.
		t.Parallel()
		s, set := startWithMovableClock(t, f)
		test(t, s, set)
	})
}

// The clock of one of three servers steps ahead, so a lock ends early there. A rival must not get
// the lock with that node's vote, whether or not the rival has read the node's clock before.
// Without the guard, the rival gets the lock in both cases.
func TestNodeWhoseClockRanAheadDoesNotCount(t *testing.T) {
	withMovableClock(t, func(t *testing.T, s []*redistest.Server, set func(time.Duration)) {
		for name, fresh := range map[string]bool{"seen before": false, "never seen before": true} {
			t.Run(name, func(t *testing.T) {
				retryWithLongerTerms(t, func(term time.Duration) bool {
					return stepClockAhead(t, s, set, fresh, redis.Options{MaxTTL: term, Unguarded: true}).rivalGetsLock(t, term)
				})
				retryWithLongerTerms(t, func(term time.Duration) bool {
					return stepClockAhead(t, s, set, fresh, redis.Options{MaxTTL: term}).rivalHitsClockQuarantine(t, term)
				})
			})
		}
	})
}

// stepClockAhead makes a lock expire early on the third server, and returns a rival whose majority
// needs that server.
func stepClockAhead(t *testing.T, s []*redistest.Server, set func(time.Duration), fresh bool, o redis.Options) *forgottenLock {
	t.Helper()
	set(0)
	for _, x := range s {
		x.Wipe()
	}
	mustDeclareNew(t, newQuorumClient(t, o, s...).Quorum)
	holder, next := newQuorumClient(t, o, s[0], nil, s[2]), newQuorumClient(t, o, s...)
	if !fresh {
		next.lockAndUnlockOnAll(t)
	}
	held := acquireShortLease(t, holder, "k", o.MaxTTL)
	set(time.Hour)
	next.routes[0].redirect("")
	return &forgottenLock{held: held, rival: next}
}

// rivalHitsClockQuarantine checks that the rival does not get the lock, and reports whether the
// reason was a quarantine for a clock that ran ahead.
func (a *forgottenLock) rivalHitsClockQuarantine(t *testing.T, term time.Duration) bool {
	t.Helper()
	until := a.held.Until()
	_, at, told := a.rival.retryAcquire(t, "k", term, time.Until(until)-100*time.Millisecond)
	if !at.IsZero() && at.Before(until) {
		t.Error("two holders")
	}
	if told.maxLeft > guard.QuarantineLength(term) {
		t.Errorf("told %+v, want to wait for %v at most", told, guard.QuarantineLength(term))
	}
	return told.quarantined[quorum.ClockAhead] > 0
}

// Setting a node's clock back ends no lock early, so the quorum keeps using the node. Correcting
// the clock moves it forward, so the locks that were granted meanwhile end early. The guard must
// then quarantine the node, and log that. Without the guard, a rival gets the lock.
func TestNodeIsQuarantinedWhenItsClockIsSetForwardAgain(t *testing.T) {
	withMovableClock(t, func(t *testing.T, s []*redistest.Server, set func(time.Duration)) {
		retryWithLongerTerms(t, func(term time.Duration) bool {
			return stepClockBackAndForth(t, s, set, redis.Options{MaxTTL: term, Unguarded: true}).rivalGetsLock(t, term)
		})
		retryWithLongerTerms(t, func(term time.Duration) bool {
			var log logBuffer
			a := stepClockBackAndForth(t, s, set, redis.Options{MaxTTL: term, Logger: slog.New(slog.NewTextHandler(&log, nil))})
			if !a.rivalHitsClockQuarantine(t, term) {
				return false
			}
			got, at, _ := a.rival.retryAcquire(t, "k", term, guard.QuarantineLength(term)+30*time.Second)
			if at.IsZero() {
				t.Fatal("it never counted again")
			}
			releaseShortLease(t, a.rival, got)
			for _, word := range []string{"set aside", "clock is or was ahead", "in use again"} {
				if !strings.Contains(log.String(), word) {
					t.Errorf("the log does not say %q: %s", word, log.String())
				}
			}
			return true
		})
	})
}

// stepClockBackAndForth sets the third server's clock back, takes a lock there, and corrects the
// clock.
func stepClockBackAndForth(t *testing.T, s []*redistest.Server, set func(time.Duration), o redis.Options) *forgottenLock {
	t.Helper()
	set(0)
	for _, x := range s {
		x.Wipe()
	}
	all := newQuorumClient(t, o, s...)
	mustDeclareNew(t, all.Quorum)
	all.lockAndUnlockOnAll(t)
	set(-time.Hour)
	holder, next := newQuorumClient(t, o, s[0], nil, s[2]), newQuorumClient(t, o, nil, s[1], s[2])
	next.lockAndUnlockOnAll(t)
	held := acquireShortLease(t, holder, "k", o.MaxTTL)
	if _, err := next.Acquire(t.Context(), newLease("k", o.MaxTTL)); !errors.Is(err, backend.ErrHeld) && time.Now().Before(held.Until()) {
		t.Errorf("set back: got %v, want a node that counts, and holds the lock", err)
	}
	set(0)
	return &forgottenLock{held: held, rival: next}
}

// A node that restarts empty with its clock set back is quarantined only once. A client that was
// idle during the restart still remembers the node's later time. When such a client returns, it
// must not start the quarantine again for all clients.
func TestRestartWithEarlierClockCausesOneQuarantine(t *testing.T) {
	withMovableClock(t, func(t *testing.T, s []*redistest.Server, set func(time.Duration)) {
		o := redis.Options{MaxTTL: time.Second}
		mustDeclareNew(t, newQuorumClient(t, o, s...).Quorum)
		busy, idle := newQuorumClient(t, o, nil, s[1], s[2]), newQuorumClient(t, o, nil, s[1], s[2])
		busy.lockAndUnlockOnAll(t)
		idle.lockAndUnlockOnAll(t)
		set(-time.Hour)
		s[2].Restart()
		back := time.Now()
		held, at, told := busy.retryAcquire(t, "k", o.MaxTTL, guard.QuarantineLength(o.MaxTTL)+30*time.Second)
		if at.IsZero() || at.Sub(back) < guard.QuarantineLength(o.MaxTTL) {
			t.Fatalf("counted %v after it came back, want at least %v; %+v", at.Sub(back), guard.QuarantineLength(o.MaxTTL), told)
		}
		releaseShortLease(t, busy, held)
		if _, at, _ := idle.retryAcquire(t, "k", o.MaxTTL, 100*time.Millisecond); !at.IsZero() {
			t.Error("who did not see it come back let it count at once")
		}
		busy.lockAndUnlockOnAll(t)
	})
}
