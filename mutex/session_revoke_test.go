package mutex_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
	"github.com/distmutex/distmutex/mutex"
)

// withHangingRenewals returns a client of m that acts like a paused process: none of its renewals
// are sent.
func withHangingRenewals(m *memory.Backend) backend.Backend {
	d := backendtest.WithWait(m, m.Wait)
	d.OnRenew(neverAnswer)
	return struct {
		backendtest.Waiting
		backend.Describer
	}{d, m}
}

// A revoked holder may believe that it has the lock until its validity ends, so nobody else gets
// the lock before then.
func TestRevokeEndsAHoldBeforeTheNextBegins(t *testing.T) {
	for name, stuck := range map[string]bool{"of a process that lives": false, "of one that stands still": true} {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				m := memory.New(nil)
				var b backend.Backend = m
				if stuck {
					b = withHangingRenewals(m)
				}
				operator := newMutex(t, m, nil).Session()
				h := mustHold(t, newMutex(t, b, &mutex.Options{TTL: 9 * time.Second}))
				type grant struct {
					*mutex.Hold
					at time.Time
				}
				next := make(chan grant)
				go func() {
					h := mustHold(t, newMutex(t, m, nil))
					next <- grant{h, time.Now()}
				}()
				time.Sleep(time.Second)
				valid, begin := h.Until(), time.Now()
				seen, err := operator.Inspect(t.Context(), "k")
				if err != nil || seen.Token != h.Token() || seen.Waiting != 1 {
					t.Fatalf("got %+v, %v", seen, err)
				}
				go func() {
					<-h.Lost()
					if d := time.Since(begin); !stuck && d > 3*time.Second {
						t.Errorf("the holder learns of it after %v, want its next renewal", d)
					}
				}()
				if err := operator.Revoke(t.Context(), "k", seen.Token); err != nil {
					t.Fatalf("Revoke: %v", err)
				}
				if now := time.Now(); now.Before(valid) || now.After(valid.Add(time.Second)) {
					t.Errorf("it returned %v after the holder's validity", now.Sub(valid))
				}
				got := <-next
				if got.at.Before(valid) || got.Token() <= h.Token() {
					t.Errorf("the next holder came %v after the validity of the one before", got.at.Sub(valid))
				}
				wantErr(t, h.Unlock(t.Context()), mutex.ErrLost)
				if err := got.Unlock(t.Context()); err != nil {
					t.Errorf("the next holder: %v", err)
				}
			})
		})
	}
}

func TestRevokeSparesTheNextHolder(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		m := newMutex(t, memory.New(nil), nil)
		h := mustHold(t, m)
		old := h.Token()
		if err := h.Unlock(t.Context()); err != nil {
			t.Fatal(err)
		}
		wantErr(t, m.Session().Revoke(t.Context(), "k", old), mutex.ErrLost)
		h = mustHold(t, m)
		wantErr(t, m.Session().Revoke(t.Context(), "k", old), mutex.ErrLost)
		time.Sleep(time.Minute)
		if err := h.Unlock(t.Context()); err != nil {
			t.Errorf("the next holder: %v", err)
		}
	})
}

func TestLockStaysRevokedIfRevokeTimesOut(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		b := memory.New(nil)
		m := newMutex(t, b, nil)
		h := mustHold(t, m)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		begin := time.Now()
		err := m.Session().Revoke(ctx, "k", h.Token())
		wantElapsed(t, begin, time.Second)
		wantErr(t, err, context.DeadlineExceeded)
		if !strings.Contains(err.Error(), "revoked") {
			t.Errorf("%v does not say that the lock is revoked", err)
		}
		seen, err := m.Session().Inspect(t.Context(), "k")
		if err != nil || !seen.Revoked || seen.Token != h.Token() {
			t.Errorf("got %+v, %v; want it revoked", seen, err)
		}
		// The second Revoke waits for the rest of the term.
		if err := m.Session().Revoke(t.Context(), "k", h.Token()); err != nil {
			t.Errorf("the second Revoke: %v", err)
		}
		wantKeyFree(t, b)
	})
}

func TestRevokeSaysWhyItFails(t *testing.T) {
	s, err := mutex.NewSession(newDouble(), nil)
	if err != nil {
		t.Fatal(err)
	}
	wantErr(t, s.Revoke(t.Context(), "k", 1), errors.ErrUnsupported)
	for key, token := range map[string]backend.Token{"": 1, "k": 0} {
		if _, invalid := errors.AsType[*backend.InvalidError](s.Revoke(t.Context(), key, token)); !invalid {
			t.Errorf("Revoke of token %d of %q is not an *InvalidError", token, key)
		}
	}
	if err := s.Close(t.Context()); err != nil {
		t.Error(err)
	}
	wantErr(t, s.Revoke(t.Context(), "k", 1), mutex.ErrClosed)
}

// forgetfulRevoker forgets the first revocation, and still has the old holder when the revoked term
// is over. That happens if a replica that has missed the revocation replaces the server.
type forgetfulRevoker struct {
	*memory.Backend
	calls int
}

func (r *forgetfulRevoker) Revoke(ctx context.Context, key string, token backend.Token) (time.Duration, error) {
	if r.calls++; r.calls <= 2 {
		return 5 * time.Second, nil
	}
	return r.Backend.Revoke(ctx, key, token)
}

func TestRevokeChecksAgainWhenTheTermEnds(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		b := &forgetfulRevoker{Backend: memory.New(nil)}
		begin := time.Now()
		if err := newMutex(t, b, nil).Session().Revoke(t.Context(), "k", 7); err != nil {
			t.Fatal(err)
		}
		if took := time.Since(begin); b.calls != 3 || took < 10*time.Second {
			t.Errorf("it returned after %d calls and %v; want 3, and both terms", b.calls, took)
		}
	})
}

// When goroutines pass a lease to each other, the backend knows only one token for all of their
// holds, until the last holder stores its description. A Revoke meant for an earlier hold must not
// end the last one.
func TestRevokeSparesALaterHolderOfTheSameSession(t *testing.T) {
	for _, pause := range []time.Duration{0, 10 * ms, 500 * ms} {
		runInBubble(t, func(t *testing.T) {
			b := memory.New(nil)
			m, operator := newMutex(t, b, nil), newSession(t, b, nil)
			handOver := func(h *mutex.Hold) *mutex.Hold {
				next := make(chan *mutex.Hold)
				go func() { next <- mustHold(t, m) }()
				time.Sleep(ms)
				wantNoErr(t, h.Unlock(t.Context()))
				return <-next
			}
			second := handOver(mustHold(t, m))
			seen, _ := operator.Inspect(t.Context(), "k")
			third := handOver(second)
			time.Sleep(pause)
			wantErr(t, operator.Revoke(t.Context(), "k", seen.Token), mutex.ErrLost)

			if seen, _ = operator.Inspect(t.Context(), "k"); seen.Token != third.Token() || seen.Revoked {
				t.Errorf("got %+v; want the token %d", seen, third.Token())
			}
			wantNoErr(t, operator.Revoke(t.Context(), "k", seen.Token))
			wantErr(t, third.Unlock(t.Context()), mutex.ErrLost)
		})
	}
}
