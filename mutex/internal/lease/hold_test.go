package lease

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
	"github.com/distmutex/distmutex/mutex/internal/fail"
)

func (r *rig) wantCallbacks(want ...string) {
	r.Helper()
	synctest.Wait()
	if !slices.Equal(r.callbacks.calls, want) {
		r.Fatalf("the local lock was told %v, want %v", r.callbacks.calls, want)
	}
}

// A renewal has reached the store, but its reply is still outstanding. Unlock must cancel the
// renewal and wait for it to return. It must then release the lease instead of handing it to the
// waiting goroutine.
func TestUnlockCancelsAnUnansweredRenewalAndReleases(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, Policy{HandOver: time.Hour})
		r.callbacks.awaited = true
		arrived := make(chan struct{})
		r.server.OnReply(func(ctx context.Context, c backendtest.Call) error {
			if c.Verb != backendtest.Renew {
				return nil
			}
			close(arrived)
			<-ctx.Done()
			time.Sleep(3 * ms)
			return ctx.Err()
		})
		r.mustBegin()
		<-arrived

		called := time.Now()
		r.wantErr(r.unlock(), nil)
		r.mustGrant("k") // the key is free
		time.Sleep(time.Minute)
		r.wantVerbs("renew", "release")
		r.wantCallbacks("unlock")
		if got := r.server.Calls("release")[0].At.Sub(called); got != 3*ms {
			t.Errorf("the release was sent after %v, want when the renewal had returned, after 3ms", got)
		}
	})
}

func TestLostHoldIsSignalledInTimeAndReleasedOnlyByUnlock(t *testing.T) {
	for why, c := range map[Reason]struct {
		cause func(*rig)
		after time.Duration
	}{
		reasonExpired: {cause: (*rig).cutLink, after: validity - LossMargin},
		reasonMaxHold: {cause: func(*rig) {}, after: time.Minute - LossMargin},
		"other":       {cause: func(r *rig) { r.hold.Lose("other", nil) }, after: 0},
	} {
		t.Run(string(why), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, Policy{MaxHold: time.Minute})
				r.mustBegin()
				began := time.Now()
				ended := make(chan error, 1)
				r.hold.Listen(&Listener{Ended: func(err error) { ended <- err }})
				c.cause(r)
				r.wantErr(<-ended, lostError{why})
				if got := time.Since(began); got != c.after {
					t.Errorf("told after %v, want %v", got, c.after)
				}
				r.wantCallbacks("overdue")
				if len(r.server.Calls("release")) > 0 {
					t.Error("the lease was released under its holder")
				}

				r.restoreLink()
				r.server.Forget()
				time.Sleep(ttl)
				r.wantVerbs()
				r.wantErr(r.unlock(), lostError{why})
				r.wantVerbs("release")
				r.wantCallbacks("overdue", "unlock")
			})
		})
	}
}

func TestRepeatedReleaseThatFindsAnotherOwnerIsNoLoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, Policy{})
		r.mustBegin()
		r.cutLink()
		r.wantErr(r.unlock(), errLinkDown)
		r.failCallsWithErrLost()
		r.wantErr(r.unlock(), nil)
		r.wantCallbacks("unlock", "repeatable", "unlock")
	})
}

func TestHandOverGivesEachHoldALargerToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, Policy{})
		r.callbacks.awaited = true
		var last backend.Token
		for range 1 + 16 + 64 { // the grant's token, and two reservations
			r.mustBegin()
			if got := r.hold.Token(); got <= last {
				t.Fatalf("token %d follows %d", got, last)
			}
			last = r.hold.Token()
			r.wantErr(r.unlock(), nil)
		}
		r.wantVerbs("acquire", "acquire")

		shorter := Claim{Callbacks: &r.callbacks, Policy: &Policy{TTL: ttl / 2}}
		r.wantErr(r.manager.Begin(t.Context(), new(Hold), shorter), errOtherPolicy)
	})
}

func TestNoHoldBeginsWithoutValidity(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, Policy{})
		time.Sleep(validity - LossMargin)
		r.wantErr(r.manager.Begin(t.Context(), new(Hold), Claim{Callbacks: &r.callbacks, Policy: r.policy}), fail.ErrLate)
	})
}

// readerCallbacks stands for a local lock for which one reader waits.
type readerCallbacks struct {
	callbacks *callbackRecorder
	waiter    Reader
}

func (r readerCallbacks) AdmitWaiters(add func(Reader)) { add(r.waiter) }
func (r readerCallbacks) Overdue(*Hold)                 { r.callbacks.note("reader overdue") }
func (r readerCallbacks) Returned(*Hold)                { r.callbacks.note("returned") }
func (r readerCallbacks) Emptied()                      { r.callbacks.note("emptied") }
func (r readerCallbacks) Gone()                         { r.callbacks.note("gone") }

func TestReadersExpireIndependentlyAndTheLastUnlockReleasesTheLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, Policy{HandOver: -1, Reader: true})
		ctx := t.Context()
		var sharedLease, long, short Hold
		var group ReaderGroup
		r.wantErr(r.manager.Begin(ctx, &sharedLease, Claim{Callbacks: &r.callbacks, Policy: r.policy, Provisional: true}), nil)
		waiter := Reader{Hold: &short, Policy: &Policy{TTL: ttl, MaxHold: ttl}}
		group.Begin(ctx, &sharedLease, readerCallbacks{&r.callbacks, waiter}, Reader{Hold: &long, Policy: r.policy})

		time.Sleep(2 * ttl)
		r.wantCallbacks("reader overdue")
		r.server.Forget()
		r.wantErr(long.Unlock(ctx, time.Now()), nil)
		time.Sleep(ttl / 2)
		// Expect no backend calls. With only an overdue reader left, the lease is neither renewed
		// nor released.
		r.wantVerbs()
		if group.Admit(Reader{Hold: new(Hold), Policy: r.policy}) {
			t.Error("a reader has joined a lease that is not renewed")
		}

		r.wantErr(short.Unlock(ctx, time.Now()), lostError{reasonMaxHold})
		r.wantVerbs("release")
		r.wantCallbacks("reader overdue", "overdue", "returned", "emptied", "unlock", "gone")
	})
}
