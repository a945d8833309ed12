package redis_test

import (
	"errors"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/backend/redis/internal/guard"
	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// lossScenario makes servers lose a lock that is held. It returns the lease, a rival for it, and
// the time from which the servers that the rival needs must be quarantined. It returns nil if the
// machine was too slow.
type lossScenario func(t *testing.T, s []*redistest.Server, o redis.Options) *forgottenLock

type forgottenLock struct {
	held        backend.Lease
	rival       *quorumClient
	forgottenAt time.Time
}

// withAndWithoutGuard runs a scenario twice. With the guard there must be no second holder, and
// without the guard there must be one.
func withAndWithoutGuard(t *testing.T, nodes int, play lossScenario) {
	t.Parallel()
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		redistest.NeedsControl(t, f)
		t.Run("guarded", func(t *testing.T) {
			t.Parallel()
			retryWithLongerTerms(t, func(term time.Duration) bool {
				o := redis.Options{MaxTTL: term}
				a := play(t, redistest.Start(t, f, nodes), o)
				if a != nil {
					a.wantNoSecondHolder(t, o)
				}
				return a != nil
			})
		})
		t.Run("control", func(t *testing.T) {
			effort.Long(t, "that the same faults make two holders without the guard")
			t.Parallel()
			retryWithLongerTerms(t, func(term time.Duration) bool {
				a := play(t, redistest.Start(t, f, nodes), redis.Options{MaxTTL: term, Unguarded: true})
				return a != nil && a.rivalGetsLock(t, term)
			})
		})
	})
}

// retryWithLongerTerms calls try with ever longer terms until it returns true, to allow for slow
// machines.
func retryWithLongerTerms(t *testing.T, try func(term time.Duration) bool) {
	t.Helper()
	for term := minTrialTerm; term <= maxTrialTerm; term *= 2 {
		if try(term) {
			return
		}
	}
	t.Error("it did not come to two holders, or to none, with any term: the test shows nothing")
}

// rivalGetsLock reports whether the rival gets the lock while the first hold is still valid.
func (a *forgottenLock) rivalGetsLock(t *testing.T, term time.Duration) bool {
	t.Helper()
	until := a.held.Until()
	_, at, _ := a.rival.retryAcquire(t, "k", term, time.Until(until))
	return !at.IsZero() && at.Before(until)
}

func (a *forgottenLock) wantNoSecondHolder(t *testing.T, o redis.Options) {
	t.Helper()
	got, at, told := a.rival.retryAcquire(t, "k", o.MaxTTL, guard.QuarantineLength(o.MaxTTL)+30*time.Second)
	switch {
	case at.IsZero():
		t.Fatalf("it never counted again: %+v", told)
	case at.Before(a.held.Until()):
		t.Errorf("two holders: the second was let in %v before the end of the first", a.held.Until().Sub(at))
	case at.Sub(a.forgottenAt) < guard.QuarantineLength(o.MaxTTL):
		t.Errorf("let in %v after they forgot, want at least %v", at.Sub(a.forgottenAt), guard.QuarantineLength(o.MaxTTL))
	case got.Token <= a.held.Token:
		t.Errorf("token %d after %d", got.Token, a.held.Token)
	}
	if told.quarantined[quorum.Recovering] == 0 || told.maxLeft > guard.QuarantineLength(o.MaxTTL) {
		t.Errorf("told %+v, want that nodes are recovering, and for how long", told)
	}
}

// If two of five servers lose their data within a term, no caller notices. If three do, nobody gets
// the lock for a while, and later tokens are above the lost tokens.
func TestQuorumOfFiveExcludesAfterAMinorityOrMajorityRestarts(t *testing.T) {
	withAndWithoutGuard(t, 5, func(t *testing.T, s []*redistest.Server, o redis.Options) *forgottenLock {
		holder, next := newQuorumClient(t, o, s...), newQuorumClient(t, o, s...)
		mustDeclareNew(t, holder.Quorum)
		next.lockAndUnlockOnAll(t)
		held := acquireShortLease(t, holder, "k", o.MaxTTL)
		if !awaitLockOnAll(held, s) {
			return nil
		}
		struck := time.Now()
		for _, x := range s[:2] {
			x.Restart()
		}
		l := newLease("k", o.MaxTTL)
		_, err := next.Acquire(t.Context(), l)
		switch late := time.Now().After(held.Until()); {
		case late:
			return nil
		case !errors.Is(err, backend.ErrHeld):
			t.Errorf("two forgot: got %v, want that it is held", err)
		}
		next.lockAndUnlockOnMajority(t)
		s[2].Restart()
		return &forgottenLock{held, next, struck}
	})
}

// If a node restarts again during its quarantine, the quarantine begins anew. After the first
// restart, renewals restore the holder's lock on the node. The second restart loses the lock again.
// By then only one other node has the lock, which stays valid beyond the end of the first
// quarantine.
func TestSecondRestartResetsTheQuarantine(t *testing.T) {
	withAndWithoutGuard(t, 3, func(t *testing.T, s []*redistest.Server, o redis.Options) *forgottenLock {
		holder, next := newQuorumClient(t, o, s...), newQuorumClient(t, o, nil, s[1], s[2])
		mustDeclareNew(t, holder.Quorum)
		next.lockAndUnlockOnAll(t)
		held := acquireShortLease(t, holder, "k", o.MaxTTL)
		renewed := func() bool {
			again := held
			again.Start = time.Now()
			err := holder.Renew(t.Context(), again)
			// Tolerate a quarantine error: the third node's vote stops counting if it gets no
			// renewal for a whole term. The test then retries with a longer term.
			_, quarantined := errors.AsType[*quorum.UncountedError](err)
			if err == nil {
				held = again
			} else if !quarantined && time.Now().Before(held.Until()) {
				t.Errorf("renew: %v", err)
			}
			return err == nil
		}
		// Make sure that all nodes have the lock before the restart. A quarantined node's vote
		// counts only for a lock that the node had before.
		if !awaitLockOnAll(held, s) || !renewed() {
			return nil
		}
		s[2].Restart()
		// Let the rival see the restart.
		next.retryAcquire(t, "another", time.Second, time.Millisecond)
		recovered := time.Now().Add(guard.QuarantineLength(o.MaxTTL))
		for lacksKey("k")(s[2]) {
			if !renewed() {
				return nil
			}
		}
		holder.routes[1].redirect("")
		told := time.Now()
		for time.Until(recovered) > o.MaxTTL/3 || !lacksKey("k")(s[1]) {
			if time.Since(told) > o.MaxTTL+time.Second && !lacksKey("k")(s[1]) {
				t.Error("the second node, which was not told of renewals, still has the lock")
				return nil
			}
			if time.Until(recovered) < 50*time.Millisecond || !renewed() { // the machine is slow
				return nil
			}
			time.Sleep(10 * time.Millisecond)
		}
		s[2].Restart()
		return &forgottenLock{held, next, time.Now()}
	})
}
