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

func (r *rig) wantGateTold(want ...string) {
	r.Helper()
	synctest.Wait()
	if !slices.Equal(r.gate.told, want) {
		r.Fatalf("the gate was told %v, want %v", r.gate.told, want)
	}
}

// The renewal has arrived, and its reply has not. Unlock cancels it, waits until it has returned, and
// releases the lease although another goroutine waits for it.
func TestUnlockWhileTheReplyOfARenewalIsLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, Policy{HandOver: time.Hour})
		r.gate.awaited = true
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
		r.begin()
		<-arrived

		called := time.Now()
		r.wantErr(r.unlock(), nil)
		r.grant("k") // the key is free
		time.Sleep(time.Minute)
		r.wantVerbs("renew", "release")
		r.wantGateTold("open")
		if got := r.server.Calls("release")[0].At.Sub(called); got != 3*ms {
			t.Errorf("the release was sent after %v, want when the renewal had returned, after 3ms", got)
		}
	})
}

func TestLossIsToldInTimeAndReleasedOnlyByUnlock(t *testing.T) {
	for why, c := range map[Reason]struct {
		cause func(*rig)
		after time.Duration
	}{
		expired: {(*rig).cutOff, validity - LossMargin},
		maxHold: {func(*rig) {}, time.Minute - LossMargin},
		"other": {func(r *rig) { r.section.Lose("other", nil) }, 0},
	} {
		t.Run(string(why), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, Policy{MaxHold: time.Minute})
				r.begin()
				began := time.Now()
				ended := make(chan error, 1)
				r.section.Listen(&Listener{Ended: func(err error) { ended <- err }})
				c.cause(r)
				r.wantErr(<-ended, lostError{why})
				if got := time.Since(began); got != c.after {
					t.Errorf("told after %v, want %v", got, c.after)
				}
				r.wantGateTold("overdue")
				if len(r.server.Calls("release")) > 0 {
					t.Error("the lease was released under its holder")
				}

				r.restore()
				r.server.Forget()
				time.Sleep(ttl)
				r.wantVerbs()
				r.wantErr(r.unlock(), lostError{why})
				r.wantVerbs("release")
				r.wantGateTold("overdue", "open")
			})
		})
	}
}

func TestRepeatedReleaseThatFindsAnotherOwnerIsNoLoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, Policy{})
		r.begin()
		r.cutOff()
		r.wantErr(r.unlock(), errLinkDown)
		r.takeAway()
		r.wantErr(r.unlock(), nil)
		r.wantGateTold("open", "repeatable", "open")
	})
}

func TestHandOverGivesEachSectionALargerToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, Policy{})
		r.gate.awaited = true
		var last backend.Token
		for range 1 + 16 + 64 { // the grant's token, and two reservations
			r.begin()
			if got := r.section.Token(); got <= last {
				t.Fatalf("token %d follows %d", got, last)
			}
			last = r.section.Token()
			r.wantErr(r.unlock(), nil)
		}
		r.wantVerbs("acquire", "acquire")

		shorter := Claim{Seat: &r.gate, Policy: &Policy{TTL: ttl / 2}}
		r.wantErr(r.keeper.Begin(t.Context(), new(Section), shorter), errOtherPolicy)
	})
}

func TestNoSectionBeginsWithoutValidity(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, Policy{})
		time.Sleep(validity - LossMargin)
		r.wantErr(r.keeper.Begin(t.Context(), new(Section), Claim{Seat: &r.gate, Policy: r.policy}), fail.ErrLate)
	})
}

// room is a Room in which one reader waits.
type room struct {
	gate   *gate
	waiter Reader
}

func (r room) AdmitWaiters(add func(Reader)) { add(r.waiter) }
func (r room) Overdue(*Section)              { r.gate.note("reader overdue") }
func (r room) Returned(*Section)             { r.gate.note("returned") }
func (r room) Emptied()                      { r.gate.note("emptied") }
func (r room) Gone()                         { r.gate.note("gone") }

func TestReadersEndSinglyAndTheLastOneReleases(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, Policy{HandOver: -1, Reader: true})
		ctx := t.Context()
		var carrier, long, short Section
		var cohort Cohort
		r.wantErr(r.keeper.Begin(ctx, &carrier, Claim{Seat: &r.gate, Policy: r.policy, Provisional: true}), nil)
		waiter := Reader{Section: &short, Policy: &Policy{TTL: ttl, MaxHold: ttl}}
		cohort.Begin(ctx, &carrier, room{&r.gate, waiter}, Reader{Section: &long, Policy: r.policy})

		time.Sleep(2 * ttl)
		r.wantGateTold("reader overdue")
		r.server.Forget()
		r.wantErr(long.Unlock(ctx, time.Now()), nil)
		time.Sleep(ttl / 2)
		r.wantVerbs() // an overdue reader gets no renewal, and keeps the lease from being released
		if cohort.Admit(Reader{Section: new(Section), Policy: r.policy}) {
			t.Error("a reader has joined a lease that is not renewed")
		}

		r.wantErr(short.Unlock(ctx, time.Now()), lostError{maxHold})
		r.wantVerbs("release")
		r.wantGateTold("reader overdue", "overdue", "returned", "emptied", "open", "gone")
	})
}
