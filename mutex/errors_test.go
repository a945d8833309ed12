package mutex_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/sleep"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
	"github.com/distmutex/distmutex/mutex"
)

// LostError must keep exactly these three fields, since users' test fakes may create it with an
// unkeyed struct literal.
var _ = mutex.LostError(struct {
	Key    string
	Reason mutex.Reason
	Err    error
}{})

// For each outcome of Unlock, the set of sentinels that its error matches must never change.
func TestUnlockErrorsMatchOnlyTheirSentinel(t *testing.T) {
	all := map[string]error{
		"held": mutex.ErrHeld, "lost": mutex.ErrLost, "not locked": mutex.ErrNotLocked,
		"closed": mutex.ErrClosed, "link": errLinkDown, "canceled": context.Canceled, "deadline": context.DeadlineExceeded,
	}
	for _, c := range []struct {
		name   string
		before func(t *testing.T, n *backendtest.Double, m *mutex.Leased)
		want   string
		reason mutex.Reason
	}{
		{"released", func(*testing.T, *backendtest.Double, *mutex.Leased) {}, "", ""},
		{"expired", func(t *testing.T, n *backendtest.Double, m *mutex.Leased) {
			n.OnRenew(func(context.Context, backend.Lease) error { return errors.New("down") })
			time.Sleep(time.Minute)
		}, "lost", mutex.Expired},
		{"stolen", func(t *testing.T, n *backendtest.Double, m *mutex.Leased) {
			stealKey(t, n.Inner, n.Calls("acquire")[0].Lease.Owner)
		}, "lost", mutex.Taken},
		{"max hold", func(*testing.T, *backendtest.Double, *mutex.Leased) { time.Sleep(2 * time.Hour) }, "lost", mutex.MaxHold},
		{"session closed", func(t *testing.T, n *backendtest.Double, m *mutex.Leased) { m.Session().Close(t.Context()) },
			"lost", mutex.Closed},
		{"node down", func(t *testing.T, n *backendtest.Double, m *mutex.Leased) {
			n.OnRelease(func(context.Context, backend.Lease) error { return errLinkDown })
		}, "link", ""},
		{"a deadline of the backend's own", func(t *testing.T, n *backendtest.Double, m *mutex.Leased) {
			err := fmt.Errorf("%w: %w", errLinkDown, context.DeadlineExceeded)
			n.OnRelease(func(context.Context, backend.Lease) error { return err })
		}, "link", ""},
		{"not locked", func(t *testing.T, n *backendtest.Double, m *mutex.Leased) { m.Unlock(t.Context()) }, "not locked", ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			runInBubble(t, func(t *testing.T) {
				n := newDouble()
				m := newMutex(t, n, &mutex.Options{MaxHold: time.Hour})
				if err := m.Lock(t.Context()); err != nil {
					t.Fatal(err)
				}
				c.before(t, n, m)
				err := m.Unlock(t.Context())
				if (err == nil) != (c.want == "") {
					t.Errorf("Unlock = %v", err)
				}
				for name, target := range all {
					if errors.Is(err, target) != (name == c.want) {
						t.Errorf("Unlock = %v; is it %q: %v", err, name, errors.Is(err, target))
					}
				}
				var lost *mutex.LostError
				if errors.As(err, &lost); (lost != nil) != (c.reason != "") || lost != nil && (lost.Reason != c.reason || lost.Key != "k") {
					t.Errorf("lost: %+v; want %q", lost, c.reason)
				}
			})
		})
	}
}

func TestLossNamesTheCauseOfItsFailedRenewals(t *testing.T) {
	for want, refusals := range map[string]int32{"connection refused": math.MaxInt32, "no answer": 1} {
		runInBubble(t, func(t *testing.T) {
			n := newDouble()
			var renewals atomic.Int32
			n.OnRenew(func(ctx context.Context, l backend.Lease) error {
				if renewals.Add(1) > refusals || !sleep.For(ctx, 5*ms) {
					return neverAnswer(ctx, l)
				}
				return backend.Unavailable(syscall.ECONNREFUSED)
			})
			err := newMutex(t, n, nil).Do(t.Context(), func(ctx context.Context) error {
				<-ctx.Done()
				return nil
			})
			if got := fmt.Sprint(err); !strings.Contains(got, want) || strings.Contains(got, "MaxInFlight") {
				t.Errorf("got %s, want %q and no advice", got, want)
			}
		})
	}
}
