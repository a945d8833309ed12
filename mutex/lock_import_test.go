package mutex_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
	"github.com/distmutex/distmutex/mutex"
)

// transferringDouble is a double that offers Transfer.
type transferringDouble struct {
	*backendtest.Double
	backend.Transferrer
}

func newTransferringDouble() transferringDouble {
	m := memory.New(nil)
	return transferringDouble{backendtest.New(m), m}
}

func TestExportedHoldContinuesInAnotherProcess(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		b := newTransferringDouble()
		giver, worker, other := newSession(t, b, nil), newSession(t, b, nil), newMutex(t, b, nil)
		first := mustHold(t, giver.Mutex("k"))
		ctx, cancel := first.Context(t.Context())
		defer cancel()
		begin := time.Now()
		c, until, err := first.Export(t.Context(), time.Minute)
		if err != nil {
			t.Fatal(err)
		}
		if want := begin.Add(time.Minute - backend.Drift(time.Minute)); !until.Equal(want) || ctx.Err() == nil {
			t.Errorf("it is good until %v, want %v; the context of the hold has ended: %v", until, want, ctx.Err())
		}
		b.Forget()
		if err := errors.Join(first.Unlock(t.Context()), first.Unlock(t.Context()), giver.Close(t.Context())); err != nil || len(b.Calls()) > 0 {
			t.Errorf("after Export the giver calls %v: %v", b.Verbs(), err)
		}
		time.Sleep(50 * time.Second)
		wantErr(t, other.TryLock(t.Context()), mutex.ErrHeld)

		h, err := worker.Import(t.Context(), c)
		if err != nil {
			t.Fatal(err)
		}
		if h.Token() <= first.Token() || h.Key() != "k" {
			t.Errorf("token %d of %q after %d", h.Token(), h.Key(), first.Token())
		}
		_, err = worker.Import(t.Context(), c) // use the same credential a second time
		wantErr(t, err, mutex.ErrLost)
		time.Sleep(time.Minute) // the imported hold is renewed meanwhile
		wantErr(t, other.TryLock(t.Context()), mutex.ErrHeld)
		if err := h.Unlock(t.Context()); err != nil {
			t.Error(err)
		}
		if err := other.TryLock(t.Context()); err != nil {
			t.Errorf("after the worker's Unlock: %v", err)
		}
		_, err = worker.Import(t.Context(), c)
		wantErr(t, err, mutex.ErrLost)
		if n := worker.LocalLocks(); n != 0 {
			t.Errorf("%d local locks are left", n)
		}
	})
}

func TestCredentialExpires(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		s := newSession(t, memory.New(nil), nil)
		c, until, err := mustHold(t, s.Mutex("k")).Export(t.Context(), 0)
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Until(until) + time.Second)
		_, err = s.Import(t.Context(), c)
		wantErr(t, err, mutex.ErrLost)
	})
}

// Even within one session, Import does not wait for the exporter, which has not unlocked yet.
func TestImportDoesNotWaitForTheLocalLock(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		m := newMutex(t, memory.New(nil), nil)
		if err := m.Lock(t.Context()); err != nil {
			t.Fatal(err)
		}
		c, _, err := m.Current().Export(t.Context(), 0)
		if err != nil {
			t.Fatal(err)
		}
		h, err := m.Session().Import(t.Context(), c)
		if err != nil {
			t.Fatal(err)
		}
		next := make(chan *mutex.Hold)
		go func() { next <- mustHold(t, m) }()
		time.Sleep(time.Second)
		if err := errors.Join(h.Unlock(t.Context()), m.Unlock(t.Context())); err != nil {
			t.Error(err)
		}
		if err := (<-next).Unlock(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

func TestHoldRemainsValidAfterAFailedExport(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		b := newTransferringDouble()
		h := mustHold(t, newMutex(t, b, nil))
		b.OnRenew(func(context.Context, backend.Lease) error { return errLinkDown })
		_, _, err := h.Export(t.Context(), time.Minute)
		wantErr(t, err, errLinkDown)
		b.OnRenew(neverAnswer)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, _, err = h.Export(ctx, time.Minute)
		wantErr(t, err, context.DeadlineExceeded)
		b.OnRenew(nil)
		time.Sleep(10 * time.Minute)
		if err := h.Err(); err != nil {
			t.Fatalf("the hold: %v", err)
		}
		if err := h.Unlock(t.Context()); err != nil {
			t.Error(err)
		}
		_, _, err = h.Export(t.Context(), time.Minute)
		wantErr(t, err, mutex.ErrNotLocked)

		h = mustHold(t, newMutex(t, b, nil))
		stealKey(t, b.Inner, b.Calls(backendtest.Acquire)[1].Lease.Owner)
		_, _, err = h.Export(t.Context(), time.Minute)
		wantErr(t, err, mutex.ErrLost)
	})
}

// Export waits for a renewal when Close ends the hold. Either Export or the release may wake first,
// so the test has many rounds.
func TestExportDoesNotWaitForTheReleaseOfItsHold(t *testing.T) {
	for range 50 {
		runInBubble(t, func(t *testing.T) {
			b := newTransferringDouble()
			b.OnRenew(neverAnswer)
			delayReleases(b.Double, time.Second)
			s, _ := reportingSession(t, b, mutex.Options{})
			h := mustHold(t, s.Mutex("k"))
			go h.Renew(t.Context())
			time.Sleep(ms)
			begin := time.Now()
			time.AfterFunc(ms, func() { s.Close(context.Background()) })
			_, _, err := h.Export(t.Context(), time.Minute)
			wantErr(t, err, mutex.ErrLost)
			wantElapsed(t, begin, ms)
			time.Sleep(time.Second) // let Close end
		})
	}
}

func TestExportIsUnsupportedWithoutTransfer(t *testing.T) {
	b := newDouble()
	h := mustHold(t, newMutex(t, b, nil))
	b.Forget()
	_, _, err := h.Export(t.Context(), time.Minute)
	wantErr(t, err, errors.ErrUnsupported)
	if len(b.Calls()) > 0 || h.Err() != nil {
		t.Errorf("it called %v, and the hold is %v", b.Verbs(), h.Err())
	}
	if err := h.Unlock(t.Context()); err != nil {
		t.Error(err)
	}
}

func TestImportIsRepeatedAfterALostReply(t *testing.T) {
	runInBubble(t, func(t *testing.T) {
		m := memory.New(nil)
		lossy := &lossyTransferBackend{Backend: m, repliesToLose: 2}
		c, _, err := mustHold(t, newMutex(t, m, nil)).Export(t.Context(), time.Minute)
		if err != nil {
			t.Fatal(err)
		}
		h, err := newSession(t, lossy, nil).Import(t.Context(), c)
		if err != nil {
			t.Fatal(err)
		}
		if err := h.Unlock(t.Context()); err != nil {
			t.Error(err)
		}
		wantKeyFree(t, m)

		lossy.repliesToLose = 1e9
		c, _, err = mustHold(t, newMutex(t, m, nil)).Export(t.Context(), time.Minute)
		if err != nil {
			t.Fatal(err)
		}
		_, err = newSession(t, lossy, nil).Import(t.Context(), c)
		wantErr(t, err, backend.ErrUnavailable)
		time.Sleep(time.Second)
		wantKeyFree(t, m) // a lease that the failed Import may have got is released
	})
}

// lossyTransferBackend loses the replies to Transfer.
type lossyTransferBackend struct {
	*memory.Backend
	repliesToLose int
}

func (l *lossyTransferBackend) Transfer(ctx context.Context, from, to backend.Lease) (backend.Lease, error) {
	got, err := l.Backend.Transfer(ctx, from, to)
	if l.repliesToLose > 0 {
		l.repliesToLose--
		return backend.Lease{}, backend.ErrUnavailable
	}
	return got, err
}

func TestCredentialIsHiddenInLogsAndValidatedOnImport(t *testing.T) {
	s := newSession(t, memory.New(nil), nil)
	c, _, err := mustHold(t, s.Mutex("k")).Export(t.Context(), time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	var log strings.Builder
	slog.New(slog.NewJSONHandler(&log, nil)).Info("job", "hold", c)
	for _, shown := range []string{log.String(), fmt.Sprint(c), fmt.Sprintf("%s %v %+v %#v %q %x", c, c, c, c, c, c)} {
		if strings.Contains(shown, string(c)) || strings.Contains(shown, fmt.Sprintf("%x", string(c))) || !strings.Contains(shown, "credential") {
			t.Errorf("shown as %s", shown)
		}
	}
	for _, bad := range []mutex.Credential{"", "k", c[:len(c)/2], c + ".", "distmutex2" + c[len("distmutex1"):], "distmutex1.*.*.1", "distmutex1...1"} {
		if _, err := s.Import(t.Context(), bad); err == nil || strings.Contains(err.Error(), string(c)) {
			t.Errorf("%d bytes: %v", len(bad), err)
		} else if _, invalid := errors.AsType[*backend.InvalidError](err); !invalid {
			t.Errorf("%d bytes: %v, want an *InvalidError", len(bad), err)
		}
	}
	h, err := s.Import(t.Context(), c)
	if err != nil {
		t.Fatal(err)
	}
	if err := h.Unlock(t.Context()); err != nil {
		t.Error(err)
	}
}
