package mutex_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/internal/testing/backendtest"
	"github.com/distmutex/distmutex/mutex"
)

const ms = time.Millisecond

var errLinkDown = errors.New("link down")

// newDouble returns a test double over a memory backend. It offers no Wait.
func newDouble() *backendtest.Double { return backendtest.New(memory.New(nil)) }

// delayReleases delays each Release by d.
func delayReleases(n *backendtest.Double, d time.Duration) {
	n.OnRelease(func(ctx context.Context, held backend.Lease) error {
		time.Sleep(d)
		return n.Inner.Release(ctx, held)
	})
}

// neverAnswer blocks until ctx ends, like a call to a server that does not answer.
func neverAnswer(ctx context.Context, l backend.Lease) error {
	<-ctx.Done()
	return &backend.Error{Op: "call", Key: l.Key, Err: ctx.Err()}
}

func silentAcquire(ctx context.Context, l backend.Lease) (backend.Lease, error) {
	return backend.Lease{}, neverAnswer(ctx, l)
}

// runInBubble runs f in a synctest bubble, where time is virtual.
func runInBubble(t *testing.T, f func(t *testing.T)) {
	t.Helper()
	synctest.Test(t, f)
}

// newMutex returns a mutex for the key "k", in a new session.
func newMutex(t *testing.T, b backend.Backend, o *mutex.Options) *mutex.Leased {
	t.Helper()
	m, err := mutex.New(b, "k", o)
	if err != nil {
		t.Fatal(err)
	}
	return m
}

func newSession(t *testing.T, b backend.Backend, o *mutex.Options) *mutex.Session {
	t.Helper()
	s, err := mutex.NewSession(b, o)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func wantNoErr(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Error(err)
	}
}

// deleteKey releases the last lease of key that was requested through n, like an operator who
// deletes the key by hand.
func deleteKey(t *testing.T, n *backendtest.Double, key string) {
	t.Helper()
	calls := n.Calls("acquire")
	for _, c := range slices.Backward(calls) {
		if c.Lease.Key == key {
			if err := n.Inner.Release(t.Context(), c.Lease); err != nil {
				t.Fatal(err)
			}
			return
		}
	}
	t.Fatalf("nobody asked for %q", key)
}

// wantKeysFree fails the test if another client can't have all keys at once.
func wantKeysFree(t *testing.T, b backend.Backend, keys ...string) {
	t.Helper()
	hs, err := newSession(t, b, nil).All(keys...).TryHold(t.Context())
	if err != nil {
		t.Errorf("the keys are not free: %v", err)
		return
	}
	if err := hs.Unlock(t.Context()); err != nil {
		t.Error(err)
	}
}

func newMutexForKey(t *testing.T, b backend.Backend, key string) *mutex.Leased {
	t.Helper()
	return newSession(t, b, nil).Mutex(key)
}

func mustHold(t *testing.T, m *mutex.Leased) *mutex.Hold {
	t.Helper()
	h, err := m.Hold(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return keepReachable(t, h)
}

// wantKeyFree fails the test if another client can't have "k" at once.
func wantKeyFree(t *testing.T, b backend.Backend) {
	t.Helper()
	l := backend.Lease{Key: "k", Owner: fmt.Sprint(time.Now(), "free"), TTL: time.Second, Start: time.Now()}
	if _, err := b.Acquire(t.Context(), l); err != nil {
		t.Errorf("the key is not free: %v", err)
		return
	}
	if err := b.Release(t.Context(), l); err != nil {
		t.Error(err)
	}
}

// stealKey gives "k" to another client, whoever holds it.
func stealKey(t *testing.T, b backend.Backend, owner string) backend.Lease {
	t.Helper()
	for {
		l := backend.Lease{Key: "k", Owner: "thief", TTL: time.Hour, Start: time.Now()}
		got, err := b.Acquire(t.Context(), l)
		if err == nil {
			return got
		}
		if err := b.Release(t.Context(), backend.Lease{Key: "k", Owner: owner, TTL: time.Hour, Start: time.Now()}); err != nil {
			t.Fatal(err)
		}
	}
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// lossReason returns why h was lost, or "" if it was not lost.
func lossReason(h *mutex.Hold) mutex.Reason {
	var lost *mutex.LostError
	if errors.As(h.Err(), &lost) {
		return lost.Reason
	}
	return ""
}

// wantErr fails the test unless err matches every error in want.
func wantErr(t *testing.T, err error, want ...error) {
	t.Helper()
	for _, w := range want {
		if !errors.Is(err, w) {
			t.Errorf("error is %v; want one that is %v", err, w)
		}
	}
}

// wantElapsed fails the test unless d has passed since begin, to the nanosecond.
func wantElapsed(t *testing.T, begin time.Time, d time.Duration) {
	t.Helper()
	if got := time.Since(begin); got != d {
		t.Errorf("it took %v; want %v", got, d)
	}
}
