package mutex_test

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/mutex"
)

func TestRenewalsKeepAHold(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		h, begin := mustHold(t, newMutex(t, n, nil)), time.Now()
		// Let many renewals happen, so that most of the twelve possible gaps between them occur.
		time.Sleep(1000 * time.Second)
		if err := h.Err(); err != nil {
			t.Fatal(err)
		}
		last, gaps := begin, make(map[time.Duration]bool)
		for _, c := range n.Calls("renew") {
			if gap := c.At.Sub(last); gap > defaultValidity/3 || gap < defaultValidity*3/10 {
				t.Errorf("renewed after %v; want a third of %v, less a tenth at most", gap, defaultValidity)
			}
			if !c.Lease.Start.Equal(c.At) || c.Lease.Token != h.Token() || c.Lease.TTL != 10*time.Second {
				t.Errorf("renewed with %+v at %v", c.Lease, c.At)
			}
			gaps[c.At.Sub(last)] = true
			last = c.At
		}
		if len(gaps) < 10 {
			t.Errorf("waited %v: those who began together stay together", gaps)
		}
		if got, want := h.Until(), last.Add(defaultValidity); !got.Equal(want) {
			t.Errorf("Until is %v; want %v", got, want)
		}
		if err := h.Unlock(t.Context()); err != nil {
			t.Error(err)
		}
		releases := n.Calls("release")
		if len(releases) != 1 || !releases[0].Lease.Start.Equal(last) {
			t.Errorf("released with %+v; want once, with Start %v", releases, last)
		}
	})
}

// Holds that are due at nearly the same time are renewed together. Jitter spreads them over a tenth
// of the interval, which is divided into thirteen steps.
func TestRenewalsDueAtSimilarTimesAreSentTogether(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		s, err := mutex.NewSession(n, nil)
		if err != nil {
			t.Fatal(err)
		}
		defer s.Close(t.Context())
		for i := range 200 {
			wantNoErr(t, s.Mutex(fmt.Sprint(i)).Lock(t.Context()))
		}
		time.Sleep(3500 * time.Millisecond)
		renewals, at := n.Calls("renew"), make(map[time.Time]bool)
		for _, c := range renewals {
			at[c.At] = true
		}
		if len(renewals) != 200 || len(at) > 14 || len(at) < 5 {
			t.Errorf("%d renewals at %d instants; want 200 at 5 to 14", len(renewals), len(at))
		}
	})
}

func TestFailedRenewalsDoNotEndAValidHold(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		n.OnRenew(func(context.Context, backend.Lease) error { return errLinkDown })
		h := mustHold(t, newMutex(t, n, nil))
		time.Sleep(9 * time.Second)
		if tries := len(n.Calls("renew")); h.Err() != nil || tries < 3 || tries > 100 {
			t.Errorf("after %d tries: %v; want some tries and no loss", tries, h.Err())
		}
		n.OnRenew(nil)
		time.Sleep(time.Minute)
		if err := h.Unlock(t.Context()); err != nil {
			t.Error(err)
		}
		if n := len(n.Calls("release")); n != 1 {
			t.Errorf("%d releases; want 1", n)
		}
	})
}

// A successful renewal resets the back-off, so the first retry comes equally soon in each outage.
func TestFirstRetryComesSoonInEachOutage(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		down := func(context.Context, backend.Lease) error { return errLinkDown }
		n.OnRenew(down)
		h := mustHold(t, newMutex(t, n, nil))
		for outage := range 3 {
			before := len(n.Calls("renew"))
			time.Sleep(6 * time.Second)
			tries := n.Calls("renew")[before:]
			if len(tries) < 4 {
				t.Fatalf("outage %d: %d tries; want at least 4", outage, len(tries))
			}
			if gap := tries[1].At.Sub(tries[0].At); gap > defaultValidity/64 {
				t.Errorf("outage %d: the first retry came after %v; want %v at most", outage, gap, defaultValidity/64)
			}
			n.OnRenew(nil)
			time.Sleep(2 * time.Second) // one renewal succeeds
			n.OnRenew(down)
		}
		if err := h.Err(); err != nil {
			t.Error(err)
		}
	})
}

// Renewals fail and then succeed again. The error of a later loss must not mention the earlier
// failures.
func TestLossDoesNotNameAnOutageThatIsOver(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		n.OnRenew(func(context.Context, backend.Lease) error { return errLinkDown })
		m := newMutex(t, n, nil)
		m.SetSlept(func() time.Duration { return 0 })
		h := mustHold(t, m)
		time.Sleep(5 * time.Second)
		n.OnRenew(nil)
		time.Sleep(2 * time.Second)
		m.SetSlept(func() time.Duration { return time.Hour })
		if err := h.Err(); lossReason(h) != mutex.Expired || errors.Is(err, errLinkDown) {
			t.Errorf("%v; want %q without %q", err, mutex.Expired, errLinkDown)
		}
	})
}

func TestRenewalWhoseReplyIsLostDoesNotEndTheHold(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		lose := true
		n.OnRenew(func(ctx context.Context, l backend.Lease) error {
			err := n.Inner.Renew(ctx, l)
			if lose = !lose; !lose {
				return errLinkDown
			}
			return err
		})
		h := mustHold(t, newMutex(t, n, nil))
		time.Sleep(time.Minute)
		if err := h.Unlock(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

func TestStolenLeaseIsLostAtOnceAndStaysStolen(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		h := mustHold(t, newMutex(t, n, nil))
		stealKey(t, n.Inner, n.Calls("acquire")[0].Lease.Owner)
		<-h.Lost()
		if got := len(n.Calls("renew")); got != 1 || lossReason(h) != mutex.Taken {
			t.Errorf("lost after %d renewals: %v; want one and %q", got, h.Err(), mutex.Taken)
		}
		wantErr(t, h.Unlock(t.Context()), mutex.ErrLost)
		synctest.Wait()
		if got := n.Calls("release"); len(got) != 0 {
			t.Errorf("released what is another's: %v", got)
		}
	})
}

func TestMaxHoldBoundsAHoldThatIsRenewed(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		h, begin := mustHold(t, newMutex(t, n, &mutex.Options{MaxHold: 25 * time.Second})), time.Now()
		<-h.Lost()
		wantElapsed(t, begin, 25*time.Second-ms)
		if got := lossReason(h); got != mutex.MaxHold {
			t.Errorf("the reason is %q; want %q", got, mutex.MaxHold)
		}
		renewals := len(n.Calls("renew"))
		time.Sleep(time.Minute)
		if got := len(n.Calls("renew")); got != renewals {
			t.Errorf("%d renewals after the end", got-renewals)
		}
		wantErr(t, h.Unlock(t.Context()), mutex.ErrLost)
	})
}

func TestRenewalHasAContextOfItsOwn(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		var h *mutex.Hold
		var tries atomic.Int32
		n.OnRenew(func(ctx context.Context, l backend.Lease) error {
			end, ok := ctx.Deadline()
			if left := time.Until(h.Until()); !ok || time.Until(end) > left/2 {
				t.Errorf("ends in %v with %v of validity left; want half at most", time.Until(end), left)
			}
			tries.Add(1)
			return neverAnswer(ctx, l)
		})
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		h, _ = newMutex(t, n, nil).Hold(ctx)
		<-h.Lost()
		if got := tries.Load(); got < 3 {
			t.Errorf("%d tries; want some", got)
		}
	})
}

func TestRenewEverySetsOrDisablesRenewals(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		h := mustHold(t, newMutex(t, n, &mutex.Options{RenewEvery: time.Second}))
		time.Sleep(10 * time.Second)
		if got := len(n.Calls("renew")); got < 10 || got > 12 || h.Err() != nil {
			t.Errorf("%d renewals in 10 s: %v; want about 10", got, h.Err())
		}
		h.Unlock(t.Context())

		begin := time.Now()
		h = mustHold(t, newMutex(t, n, &mutex.Options{RenewEvery: -1}))
		renewals := len(n.Calls("renew"))
		<-h.Lost()
		wantElapsed(t, begin, defaultValidity-ms)
		if got := len(n.Calls("renew")); got != renewals {
			t.Errorf("renewed %d times; want never", got-renewals)
		}
	})
}

func TestRenewedValidityCountsFromBeforeTheRequest(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		n.OnRenew(func(ctx context.Context, l backend.Lease) error {
			time.Sleep(2 * time.Second)
			return n.Inner.Renew(ctx, l)
		})
		h := mustHold(t, newMutex(t, n, nil))
		// The first renewal is answered by 5.3 s, and the second is due at 5.9 s or later.
		time.Sleep(5500 * ms)
		asked := n.Calls("renew")
		if want := asked[0].At.Add(defaultValidity); len(asked) != 1 || !h.Until().Equal(want) {
			t.Errorf("Until is %v after %d renewals; want %v", h.Until(), len(asked), want)
		}
		if err := h.Unlock(t.Context()); err != nil {
			t.Error(err)
		}
	})
}
