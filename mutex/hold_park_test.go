package mutex_test

import (
	"context"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/internal/repair"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
	"github.com/distmutex/distmutex/mutex"
)

// parkingBackend implements Park, which keeps a key locked without renewals. Its maximum TTL is
// 30 s, as on Redis.
type parkingBackend struct{ backendtest.Full }

func (parkingBackend) MaxTTL() time.Duration { return 30 * time.Second }

func newParkingBackend() parkingBackend { return parkingBackend{backendtest.WithAll(newDouble())} }

// repeatParkBackend asks for each Park to be repeated, as a quorum does.
type repeatParkBackend struct{ parkingBackend }

func (b repeatParkBackend) Park(ctx context.Context, l backend.Lease, d time.Duration, by backend.Holder) error {
	repair.Ask(ctx, 10*time.Second)
	return b.parkingBackend.Park(ctx, l, d, by)
}

// reportLog collects what Options.Report gets.
type reportLog struct {
	mu   sync.Mutex
	errs []error
}

func (r *reportLog) report(_ string, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.errs = append(r.errs, err)
}

// want fails the test unless the reports since the last call contain these texts, one each.
func (r *reportLog) want(t *testing.T, texts ...string) {
	t.Helper()
	synctest.Wait()
	r.mu.Lock()
	defer r.mu.Unlock()
	got := r.errs
	r.errs = nil
	if len(got) != len(texts) {
		t.Errorf("reported %q; want %q", got, texts)
		return
	}
	for i, text := range texts {
		recovered := strings.HasPrefix(text, "recovered")
		if !strings.Contains(got[i].Error(), text) || errors.Is(got[i], mutex.ErrRecovered) != recovered {
			t.Errorf("reported %q; want %q", got[i], text)
		}
	}
}

func doNothing(context.Context) error { return nil }

// loseFirstRequest leaves the first call with one of these verbs unanswered.
func loseFirstRequest(n *backendtest.Double, verbs ...string) {
	var lost atomic.Bool
	n.OnRequest(func(ctx context.Context, c backendtest.Call) error {
		for _, verb := range verbs {
			if c.Verb == verb && !lost.Swap(true) {
				return neverAnswer(ctx, c.Lease)
			}
		}
		return nil
	})
}

func TestMinHoldOutlivesItsProcess(t *testing.T) {
	const minHold = 24 * time.Hour
	for name, lose := range map[string]bool{"healthy": false, "one request is lost": true} {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				b, begin := newParkingBackend(), time.Now()
				if lose {
					loseFirstRequest(b.Double, backendtest.Park)
				}
				var told reportLog
				s := newSession(t, b, &mutex.Options{Report: told.report})
				job := s.Mutex("k").With(mutex.LockOptions{MinHold: minHold, Label: "nightly"})
				wantNoErr(t, job.TryDo(t.Context(), doNothing))
				// Pretend that the process has exited.
				b.OnRequest(func(context.Context, backendtest.Call) error { return errLinkDown })

				time.Sleep(time.Until(begin.Add(minHold - ms)))
				seen, err := backend.Resolve(b.Inner).Inspect(t.Context(), "k")
				if err != nil || !seen.Parked || seen.Holder == nil || seen.Holder.Label != "nightly" {
					t.Errorf("just before the end of MinHold: %+v, %v", seen, err)
				}
				time.Sleep(time.Minute)
				wantKeyFree(t, b.Inner)
				told.want(t)
			})
		})
	}
}

// lateParkBackend keeps a parked key locked for an hour longer than requested. Like etcd, it asks
// the session to release the key on time.
type lateParkBackend struct{ parkingBackend }

func (b lateParkBackend) Park(ctx context.Context, l backend.Lease, d time.Duration, by backend.Holder) error {
	repair.ReleaseOnTime(ctx)
	return b.parkingBackend.Park(ctx, l, d+time.Hour, by)
}

func TestSessionReleasesAParkThatWouldEndLate(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		b := lateParkBackend{newParkingBackend()}
		wantNoErr(t, newMutex(t, b, &mutex.Options{MinHold: 5 * time.Minute}).TryDo(t.Context(), doNothing))
		time.Sleep(5*time.Minute - ms)
		wantErr(t, newMutex(t, b, nil).TryLock(t.Context()), mutex.ErrHeld)
		time.Sleep(2 * ms)
		if wantKeyFree(t, b.Inner); len(b.Calls(backendtest.Park)) != 1 {
			t.Errorf("the requests were %v, want one park", b.Verbs())
		}
	})
}

// The session must repeat Park if the backend asks for that, so that a quorum node that has lost
// the key gets it back.
func TestSessionRepeatsItsPark(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		b, begin := repeatParkBackend{newParkingBackend()}, time.Now()
		wantNoErr(t, newMutex(t, b, &mutex.Options{MinHold: 5 * time.Minute}).TryDo(t.Context(), doNothing))
		time.Sleep(5 * time.Minute)
		synctest.Wait()
		last := begin
		for _, c := range b.Calls(backendtest.Park) {
			if end := c.At.Add(c.For).Sub(begin); c.At.Sub(last) > 10*time.Second || end < 5*time.Minute || end > 5*time.Minute+ms {
				t.Errorf("parked %v after the last time, until %v", c.At.Sub(last), end)
			}
			last = c.At
		}
		if got := last.Sub(begin); got < 4*time.Minute+30*time.Second {
			t.Errorf("the last park came after %v", got)
		}
		wantKeyFree(t, b.Inner)
	})
}

func TestMinHoldSurvivesOneLostRenewal(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		n := newDouble() // this backend can't park
		loseFirstRequest(n, backendtest.Renew)
		wantNoErr(t, newMutex(t, n, &mutex.Options{MinHold: time.Minute}).TryDo(t.Context(), doNothing))
		time.Sleep(50 * time.Second)
		wantErr(t, newMutex(t, n.Inner, nil).TryLock(t.Context()), mutex.ErrHeld)
	})
}

func TestMinHoldDoesNotEndSilently(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		var told reportLog
		b := repeatParkBackend{newParkingBackend()}
		s := newSession(t, b, &mutex.Options{MinHold: time.Hour, Report: told.report})
		b.OnPark(func(context.Context, backend.Lease) error { return errLinkDown })
		wantNoErr(t, s.Mutex("recovers").TryDo(t.Context(), doNothing))
		time.Sleep(5 * time.Second)
		told.want(t, "MinHold is not confirmed")
		b.OnPark(nil)
		time.Sleep(2 * time.Second)
		told.want(t, "recovered")

		seen, _ := s.Inspect(t.Context(), "recovers")
		wantNoErr(t, s.Revoke(t.Context(), "recovers", seen.Token))
		time.Sleep(10 * time.Second)
		told.want(t, "MinHold has ended early")

		b.OnPark(func(context.Context, backend.Lease) error { return errLinkDown })
		wantNoErr(t, s.Mutex("renewed").TryDo(t.Context(), doNothing))
		time.Sleep(5 * time.Minute)
		told.want(t, "MinHold is not confirmed")
		wantErr(t, newMutexForKey(t, b.Inner, "renewed").TryLock(t.Context()), mutex.ErrHeld)
		time.Sleep(time.Hour)
		told.want(t, "recovered") // the last renewal has covered the rest of MinHold

		b.OnRenew(func(context.Context, backend.Lease) error { return errLinkDown })
		wantNoErr(t, s.Mutex("expires").TryDo(t.Context(), doNothing))
		time.Sleep(time.Minute)
		told.want(t, "MinHold is not confirmed", "MinHold has ended early")

		wantNoErr(t, s.Mutex("closes").TryDo(t.Context(), doNothing))
		wantErr(t, s.Close(t.Context()), errLinkDown)
	})
}

func TestExportParksForTheWholeTravelTime(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		b, begin := newParkingBackend(), time.Now()
		c, until, err := mustHold(t, newMutex(t, b, nil)).Export(t.Context(), 10*time.Minute)
		if want := begin.Add(10*time.Minute - backend.Drift(10*time.Minute)); err != nil || !until.Equal(want) {
			t.Fatalf("good until %v, %v; want %v", until, err, want)
		}
		time.Sleep(time.Until(until))
		h, err := newSession(t, b, nil).Import(t.Context(), c)
		if err != nil {
			t.Fatal(err)
		}
		wantNoErr(t, h.Unlock(t.Context()))
		wantKeyFree(t, b.Inner)
	})
}

func TestExportSurvivesOneLostRequest(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		parks, renews := newParkingBackend(), newTransferringDouble()
		loseFirstRequest(parks.Double, backendtest.Park)
		loseFirstRequest(renews.Double, backendtest.Renew)
		for _, b := range []backend.Backend{parks, renews} {
			_, _, err := mustHold(t, newMutex(t, b, nil)).Export(t.Context(), time.Minute)
			wantNoErr(t, err)
		}
	})
}

// Export's Park request reaches the store, but its reply is lost. That must not extend the hold's
// validity, and Unlock must free the key.
func TestUnlockReleasesAKeyParkedByAFailedExport(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		b := newParkingBackend()
		h := mustHold(t, newMutex(t, b, nil))
		until := h.Until()
		b.OnReply(func(context.Context, backendtest.Call) error { return errLinkDown })
		_, _, err := h.Export(t.Context(), time.Hour)
		wantErr(t, err, errLinkDown)
		b.OnReply(nil)
		if !h.Until().Equal(until) {
			t.Errorf("Until has moved by %v", h.Until().Sub(until))
		}
		wantNoErr(t, h.Unlock(t.Context()))
		wantKeyFree(t, b.Inner)
	})
}

func TestExportsThatFailDoNotPutOffRenewals(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		b := newParkingBackend()
		b.OnPark(func(context.Context, backend.Lease) error { return errLinkDown })
		h := mustHold(t, newMutex(t, b, nil))
		for range 300 {
			_, _, err := h.Export(t.Context(), time.Minute)
			wantErr(t, err, errLinkDown)
			time.Sleep(50 * ms)
		}
		wantNoErr(t, h.Unlock(t.Context()))
	})
}

// A failed Export has locked the key for a day, and then the server is unavailable for longer than
// the TTL. The session must release the key afterwards, or Close must return an error.
func TestKeyParkedByAFailedExportIsReleasedAfterAnOutage(t *testing.T) {
	for _, minHold := range []time.Duration{0, 5 * time.Second} {
		runInBubble(t, func(t *testing.T) {
			b := newParkingBackend()
			m := newMutex(t, b, &mutex.Options{MinHold: minHold})
			h := mustHold(t, m)
			b.OnReply(func(context.Context, backendtest.Call) error { return errLinkDown })
			_, _, err := h.Export(t.Context(), 24*time.Hour)
			wantErr(t, err, errLinkDown)
			b.OnReply(nil)
			beginOutage(b.Double, time.Minute)
			if _ = h.Unlock(t.Context()); minHold > 0 {
				if err := m.Session().Close(t.Context()); err == nil {
					t.Error("Close leaves the key locked for a day, and returns nil")
				}
				return
			}
			time.Sleep(time.Minute + time.Second)
			wantKeyFree(t, b.Inner)
		})
	}
}

// Export begins during a renewal, or a renewal is due during Export. Each backend call takes a
// second, and no two may overlap.
func TestExportAndRenewalsDoNotOverlap(t *testing.T) {
	for name, at := range map[string]time.Duration{"during a renewal": 3400 * ms, "before a renewal": 2500 * ms} {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				b := newParkingBackend()
				h := mustHold(t, newMutex(t, b, nil))
				var calls atomic.Int32
				b.OnRequest(func(_ context.Context, c backendtest.Call) error {
					if calls.Add(1) > 1 {
						t.Errorf("%s overlaps another call", c.Verb)
					}
					time.Sleep(time.Second)
					calls.Add(-1)
					return nil
				})
				time.Sleep(at)
				// The second Export also waits for the first, and finds that the hold has ended.
				exported := make(chan error, 2)
				for range cap(exported) {
					go func() {
						_, _, err := h.Export(t.Context(), time.Minute)
						exported <- err
					}()
				}
				if first, second := <-exported, <-exported; (first == nil) == (second == nil) {
					t.Errorf("two Exports returned %v and %v; want one to succeed", first, second)
				}
				time.Sleep(time.Minute)
				if verbs := b.Verbs(); verbs[len(verbs)-1] != backendtest.Park {
					t.Errorf("the calls are %v; want none after the park", verbs)
				}
			})
		})
	}
}

// slowTransferBackend takes two seconds to answer.
type slowTransferBackend struct{ *memory.Backend }

func (b slowTransferBackend) Transfer(ctx context.Context, from, to backend.Lease) (backend.Lease, error) {
	defer time.Sleep(2 * time.Second)
	return b.Backend.Transfer(ctx, from, to)
}

func TestImportCountsValidityFromItsRequest(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		b, begin := memory.New(nil), time.Now()
		c, _, _ := mustHold(t, newMutex(t, b, nil)).Export(t.Context(), time.Minute)
		h, err := newSession(t, slowTransferBackend{b}, nil).Import(t.Context(), c)
		if err != nil {
			t.Fatal(err)
		}
		if got := h.Until().Sub(begin); got != defaultValidity {
			t.Errorf("valid for %v from the request; want %v", got, defaultValidity)
		}
	})
}

func TestImportWithoutPatienceSendsOnce(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		lossy := &lossyTransferBackend{Backend: memory.New(nil), repliesToLose: 2}
		c, _, _ := mustHold(t, newMutex(t, lossy.Backend, nil)).Export(t.Context(), time.Minute)
		_, err := newSession(t, lossy, &mutex.Options{Patience: -1}).Import(t.Context(), c)
		wantErr(t, err, backend.ErrUnavailable)
		if lossy.repliesToLose != 1 {
			t.Errorf("%d calls; want 1", 2-lossy.repliesToLose)
		}
	})
}

// The server counts the duration of a Park from the request's arrival. After a slow request the key
// would stay locked for too long, so the session must release it when MinHold ends.
func TestSlowParkIsReleasedWhenMinHoldEnds(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		b, begin := newParkingBackend(), time.Now()
		b.OnRequest(func(_ context.Context, c backendtest.Call) error {
			if c.Verb == backendtest.Park {
				time.Sleep(4 * time.Second)
			}
			return nil
		})
		wantNoErr(t, newMutex(t, b, &mutex.Options{MinHold: 57 * time.Second}).TryDo(t.Context(), doNothing))
		time.Sleep(time.Until(begin.Add(57*time.Second + ms)))
		wantKeyFree(t, b.Inner)
	})
}
