package mutex_test

import (
	"context"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
	"github.com/distmutex/distmutex/mutex"
)

// limitedTTLDouble is a double that accepts terms of at most 30 s.
type limitedTTLDouble struct{ *backendtest.Double }

func (limitedTTLDouble) MaxTTL() time.Duration { return 30 * time.Second }

func newLimitedTTLDouble() limitedTTLDouble {
	n := newDouble()
	n.OnRequest(func(_ context.Context, c backendtest.Call) error {
		if c.Lease.TTL > 30*time.Second {
			return &backend.InvalidError{Field: "TTL", Reason: "is too long"}
		}
		return nil
	})
	return limitedTTLDouble{n}
}

func TestTermIsWithinWhatTheBackendAllows(t *testing.T) {
	n := newLimitedTTLDouble()
	_, err := mutex.New(n, "k", &mutex.Options{TTL: 5 * time.Minute})
	wantInvalid(t, err, "TTL")
	if len(n.Calls()) > 0 {
		t.Error("something was sent")
	}
	short := oneSecondTTLDouble(n)
	if err := newMutex(t, short, nil).Lock(t.Context()); err != nil {
		t.Fatal(err)
	}
	if got := n.Calls()[0].Lease.TTL; got != time.Second {
		t.Errorf("the default term is %v; want the backend's longest, 1s", got)
	}
}

type oneSecondTTLDouble struct{ *backendtest.Double }

func (oneSecondTTLDouble) MaxTTL() time.Duration { return time.Second }
