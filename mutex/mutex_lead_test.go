package mutex_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/fencing"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
	"github.com/distmutex/distmutex/mutex"
)

// A healthy leader keeps leading. An explicit MaxHold
// deposes the leader, which then campaigns again.
func TestLeaderStaysAsLongAsItIsHealthy(t *testing.T) {
	for _, c := range []struct {
		o     *mutex.Options
		terms int // how often the process becomes the leader in 3 h
	}{
		{o: nil, terms: 1},
		{o: &mutex.Options{TTL: 2 * time.Hour}, terms: 1}, // longer than the default MaxHold
		{o: &mutex.Options{TTL: time.Minute, MaxHold: 40 * time.Minute}, terms: 5},
	} {
		runInBubble(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), 3*time.Hour)
			defer cancel()
			terms := 0
			b := memory.New(nil)
			err := newMutex(t, b, c.o).Lead(ctx, func(ctx context.Context) error {
				terms++
				<-ctx.Done()
				return ctx.Err()
			})
			wantErr(t, err, context.DeadlineExceeded)
			if terms != c.terms {
				t.Errorf("%+v: led %d times in three hours, want %d", c.o, terms, c.terms)
			}
			wantKeyFree(t, b)
		})
	}
}

// After a loss, Lead waits for the leader's function to return before it calls the function again.
// The second call gets a larger token.
func TestDeposedLeaderCampaignsAgain(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		var owner string
		n.OnReply(func(_ context.Context, c backendtest.Call) error {
			if c.Verb == "acquire" {
				owner = c.Lease.Owner
			}
			return nil
		})
		m := newMutex(t, n, nil)
		leading, tokens := false, []fencing.Token(nil)
		err := m.Lead(t.Context(), func(ctx context.Context) error {
			if leading {
				t.Error("f is called twice at a time")
			}
			leading = true
			defer func() { leading = false }()
			token, _ := fencing.FromContext(ctx)
			tokens = append(tokens, token)
			if len(tokens) == 3 {
				return errJob
			}
			thief := stealKey(t, n.Inner, owner)
			time.AfterFunc(10*time.Second, func() { n.Inner.Release(context.Background(), thief) })
			<-ctx.Done()
			wantErr(t, context.Cause(ctx), mutex.ErrLost)
			time.Sleep(time.Minute) // the function ignores its context
			return errors.New("dropped")
		})
		if !errors.Is(err, errJob) || errors.Is(err, mutex.ErrLost) {
			t.Errorf("Lead = %v, want the error of the last call alone", err)
		}
		if fmt.Sprint(tokens) != "[1 3 5]" {
			t.Errorf("the tokens are %v, want one above each thief's", tokens)
		}
		wantKeyFree(t, n.Inner)
	})
}

// The leader's write is refused before any renewal has seen the loss.
func TestLeaderThatFailsAfterAnUnseenLossStartsOver(t *testing.T) {
	for name, c := range map[string]struct {
		async   bool
		minHold time.Duration
	}{"default": {}, "AsyncUnlock": {async: true}, "MinHold": {minHold: 5 * time.Second}} {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				n := newDouble()
				var told reportLog
				s := newSession(t, n, &mutex.Options{AsyncUnlock: c.async, Report: told.report})
				defer s.Close(t.Context())
				begin, calls := time.Now(), 0
				err := s.Mutex("k").With(mutex.LockOptions{MinHold: c.minHold}).Lead(t.Context(), func(context.Context) error {
					if calls++; calls > 1 {
						return nil
					}
					deleteKey(t, n, "k")
					return fencing.ErrStale
				})
				if err != nil || calls != 2 {
					t.Errorf("got %v after %d calls, want nil after 2", err, calls)
				}
				wantElapsed(t, begin, time.Second)
				told.want(t, `lost "k"`, "recovered")
			})
		})
	}
}

func TestLeadersErrorEndsLeadUnlessTheStoreConfirmsALoss(t *testing.T) {
	for name, c := range map[string]struct {
		renew backendtest.Answer
		took  time.Duration
	}{
		"held":   {},
		"broken": {renew: func(context.Context, backend.Lease) error { return errLinkDown }},
		"silent": {renew: neverAnswer, took: time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				n := newDouble()
				n.OnRenew(c.renew)
				begin, calls := time.Now(), 0
				err := newMutex(t, n, nil).Lead(t.Context(), func(context.Context) error {
					calls++
					return fencing.ErrStale
				})
				if err != fencing.ErrStale || calls != 1 {
					t.Errorf("got %v after %d calls, want ErrStale after one", err, calls)
				}
				wantElapsed(t, begin, c.took)
				wantKeyFree(t, n.Inner)
			})
		})
	}
}

func TestLeadSendsNoRenewalAfterFinishedWorkOrAtAShutdown(t *testing.T) {
	for _, end := range []string{"finished", "cancelled", "closing"} {
		t.Run(end, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				n := newDouble()
				s, _ := reportingSession(t, n, mutex.Options{})
				locker := mutex.Locker(t.Context(), s.Mutex("other"))
				locker.Lock() // Close waits for it, so the leader's hold is still valid
				defer locker.Unlock()
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				calls := 0
				err := s.Mutex("k").Lead(ctx, func(context.Context) error {
					calls++
					deleteKey(t, n, "k")
					switch end {
					case "finished":
						return nil
					case "cancelled":
						cancel()
					case "closing":
						go s.Close(t.Context())
						synctest.Wait()
					}
					return errJob
				})
				wantErr(t, err, mutex.ErrLost)
				if renewals := len(n.Calls("renew")); calls != 1 || renewals != 0 {
					t.Errorf("got %d calls and %d renewals, want one call and no renewal", calls, renewals)
				}
			})
		})
	}
}

// An unavailable server does not end a campaign, but a permanent error such as a wrong password
// does.
func TestCampaignOutlastsAnOutage(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble()
		back := time.Now().Add(10 * time.Minute)
		n.OnRequest(func(context.Context, backendtest.Call) error {
			if time.Now().Before(back) {
				return fmt.Errorf("%w: %w", backend.ErrUnavailable, errLinkDown)
			}
			return nil
		})
		led := false
		m := newMutex(t, n, nil)
		if err := m.Lead(t.Context(), func(context.Context) error { led = true; return nil }); err != nil || !led {
			t.Errorf("Lead = %v, led: %v", err, led)
		}
		if late := time.Since(back); late > 3*time.Second {
			t.Errorf("it led %v after the end of the outage", late)
		}
		if calls := len(n.Calls("acquire")); calls > 3000 {
			t.Errorf("%d attempts in ten minutes", calls)
		}
		n.OnRequest(func(context.Context, backendtest.Call) error { return errLinkDown })
		wantErr(t, m.Lead(t.Context(), func(context.Context) error { return nil }), errLinkDown)
		time.Sleep(time.Minute) // wait until the background release has given up
	})
}

func leadUntilDone(ctx context.Context) error {
	<-ctx.Done()
	return nil
}

func TestLeadReportsEachFaultOnceAndItsEnd(t *testing.T) {
	for name, fault := range map[string]error{
		"unavailable": unavailableError(backend.Error{Unsent: true}),
		"full":        fmt.Errorf("%w: %w", backend.ErrFull, errLinkDown),
	} {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				n := newDouble()
				var leader, standby reportLog
				var leads atomic.Pointer[reportLog]
				ctx, cancel := context.WithCancel(t.Context())
				var all sync.WaitGroup
				for _, told := range []*reportLog{&leader, &standby} {
					all.Go(func() {
						_ = newMutex(t, n, &mutex.Options{Report: told.report}).Lead(ctx, func(ctx context.Context) error {
							leads.Store(told)
							return leadUntilDone(ctx)
						})
					})
					time.Sleep(time.Second)
				}
				n.OnRequest(func(context.Context, backendtest.Call) error { return fault })
				time.Sleep(10 * time.Minute)
				leader.want(t, `lost "k": expired`, "link down")
				standby.want(t, "link down")

				n.OnRequest(nil)
				time.Sleep(time.Minute)
				if leads.Load() == &leader { // its loss is over too
					leader.want(t, "recovered", "recovered")
				} else {
					leader.want(t, "recovered")
				}
				standby.want(t, "recovered")
				wantErr(t, newMutex(t, n.Inner, nil).TryLock(t.Context()), mutex.ErrHeld)
				cancel()
				all.Wait()
			})
		})
	}
}

func TestLossIsReportedThoughTheLeaderHangs(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		var told reportLog
		n := newDouble()
		err := newMutex(t, n, &mutex.Options{Report: told.report}).Lead(timeoutContext(t, 30*time.Second), func(context.Context) error {
			deleteKey(t, n, "k")
			time.Sleep(time.Minute)
			told.want(t, `lost "k"`)
			return nil
		})
		wantErr(t, err, context.DeadlineExceeded, mutex.ErrLost)
	})
}

func TestLeadOutlastsGrantsThatComeTooLate(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newSlowAcquireDouble()
		time.AfterFunc(time.Minute, func() { n.OnAcquire(nil) })
		wantNoErr(t, newMutex(t, n, &mutex.Options{TTL: time.Second, Report: func(string, error) {}}).Lead(t.Context(), doNothing))
	})
}

func TestCancelledLeadReturnsTheContextError(t *testing.T) {
	for d := range 20 { // cancel during a call, and in the pauses between calls
		runInBubble(t, func(t *testing.T) {
			n := newDouble()
			beginOutage(n, time.Hour)
			ctx, cancel := context.WithCancel(t.Context())
			time.AfterFunc(time.Duration(d)*700*ms+1, cancel)
			m := newMutex(t, n, &mutex.Options{Patience: time.Second, Report: func(string, error) {}})
			wantErr(t, m.Lead(ctx, leadUntilDone), context.Canceled)
		})
	}
}

// failingInspectBackend is a backend whose Inspect can fail.
type failingInspectBackend struct {
	*memory.Backend
	failure atomic.Pointer[error]
}

func (b *failingInspectBackend) Inspect(ctx context.Context, key string) (backend.Inspection, error) {
	if err := b.failure.Load(); err != nil {
		return backend.Inspection{}, *err
	}
	return b.Backend.Inspect(ctx, key)
}

func TestFollowerIsToldOfEachLeaderOnce(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		b := &failingInspectBackend{Backend: memory.New(nil)}
		var told reportLog
		follower := newMutex(t, b, &mutex.Options{Report: told.report})
		var leaders []string
		ended := make(chan error)
		go func() {
			ended <- follower.Follow(t.Context(), func(l mutex.Leader) { leaders = append(leaders, fmt.Sprint(l.Elected, l.Token, " ", l.Label)) })
		}()
		for _, name := range []string{"ann", "bob"} {
			time.Sleep(time.Second + ms)
			wantNoErr(t, newMutex(t, b, &mutex.Options{Label: name}).Lead(t.Context(), func(ctx context.Context) error {
				begin := time.Now()
				if l, err := follower.Leader(ctx); err != nil || l.Label != name || l.PID == 0 {
					t.Errorf("in the first moment of %s: %+v, %v", name, l, err)
				}
				wantElapsed(t, begin, 0)
				time.Sleep(5 * time.Minute) // the leader describes itself several times
				return nil
			}))
		}
		time.Sleep(time.Second)
		outage := unavailableError(backend.Error{})
		b.failure.Store(&outage)
		time.Sleep(time.Minute)
		b.failure.Store(nil)
		time.Sleep(time.Second)
		told.want(t, "link down", "recovered")

		wantNoErr(t, follower.Session().Close(t.Context()))
		wantErr(t, <-ended, mutex.ErrClosed)
		if want := []string{"false 0 ", "true 1 ann", "false 0 ", "true 2 bob", "false 0 "}; !slices.Equal(leaders, want) {
			t.Errorf("got %q; want %q", leaders, want)
		}
		b.failure.Store(&errLinkDown)
		wantErr(t, newMutex(t, b, nil).Follow(t.Context(), nil), errLinkDown)
	})
}
