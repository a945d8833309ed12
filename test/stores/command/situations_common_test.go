//go:build unix

package command

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/mutex"
)

var commonTests = []storeTest{{manyHolds, nil, "session", testManyHoldsOfASession}}

// mustRunConcurrently runs f for 0 to n-1 at the same time, and fails the test at the first error.
func mustRunConcurrently(t *testing.T, n int, f func(i int) error) {
	t.Helper()
	var g errgroup.Group
	for i := range n {
		g.Go(func() error { return f(i) })
	}
	must(t, g.Wait())
}

// retryWhileUnavailable repeats a call while the store is unavailable, as package mutex does.
func retryWhileUnavailable(t *testing.T, call func() error) (err error) {
	for end := time.Now().Add(waitLimit); ; time.Sleep(50 * time.Millisecond) {
		if err = call(); !errors.Is(err, backend.ErrUnavailable) || time.Now().After(end) || t.Context().Err() != nil {
			return err
		}
	}
}

func testWrongPassword(t *testing.T, s *deployment) {
	b := s.connect(t, clientConfig{wrongPassword: true})
	ctx, cancel := context.WithTimeout(t.Context(), waitLimit)
	defer cancel()
	err := openSession(t, b, mutex.Options{Patience: time.Hour}).Mutex("wrong-password").Lead(ctx, func(context.Context) error { return nil })
	if err == nil || ctx.Err() != nil || errors.Is(err, backend.ErrUnavailable) || strings.Contains(err.Error(), testSecret) {
		t.Errorf("got %v, want an error that does not wait, and has no password", err)
	}
}

func testSilentConnections(t *testing.T, s *deployment) {
	w := new(faultDialer)
	b := s.connect(t, clientConfig{dialer: w, timeout: 3 * time.Second})
	leases := make([]backend.Lease, 16)
	mustRunConcurrently(t, len(leases), func(i int) error { // this fills the pool
		want := backend.Lease{Key: fmt.Sprint("silent-", i), Owner: rand.Text(), TTL: longTTL}
		return retryWhileUnavailable(t, func() (err error) {
			leases[i], err = b.Acquire(t.Context(), want)
			return err
		})
	})
	w.silence()
	// Count only the attempts that failed on a silent connection, since an attempt can also fail
	// just because the machine stalls.
	wasted := 0
	must(t, retryWhileUnavailable(t, func() error {
		before := w.droppedWrites.Load()
		err := b.Renew(t.Context(), leases[0])
		if err != nil && w.droppedWrites.Load() > before {
			wasted++
		}
		return err
	}))
	if wasted > 1 {
		t.Errorf("%d renewals failed on silent connections, want one at most", wasted)
	}
}

func testFailover(t *testing.T, s *deployment) {
	w := new(faultDialer)
	locks := openSession(t, s.connect(t, clientConfig{dialer: w}), mutex.Options{})
	held, err := locks.Mutex("failover-held").Hold(t.Context())
	must(t, err)
	heal := w.cut()
	ended := make(chan error, 1)
	go func() { ended <- locks.Mutex("failover").Lead(t.Context(), func(context.Context) error { return nil }) }()
	waitFor(t, "refused connections", func() bool { return w.refusedDials.Load() >= 4 || len(ended) > 0 })
	if len(ended) > 0 {
		t.Fatalf("Lead returned %v while the store was unreachable, want it to wait", <-ended)
	}
	heal()
	must(t, <-ended)
	must(t, held.Unlock(t.Context()))
}

// checkConnections fails the test if the client has had more connections open at once than the
// deployment allows. Their number must not grow with the number of locks.
func (s *deployment) checkConnections(t *testing.T, w *faultDialer) {
	t.Helper()
	made, most := w.connectionCounts()
	t.Logf("%d connections in all, %d at one time", made, most)
	if s.maxConnections >= 0 && most > s.maxConnections {
		t.Errorf("%d connections were open at one time, want %d at most", most, s.maxConnections)
	}
}

// testManyHolds checks that 1,000 holds need only a bounded number of connections. It acquires,
// renews and releases in separate phases, so a slow machine can't fall behind with renewals.
func testManyHolds(t *testing.T, s *deployment) {
	w := new(faultDialer)
	b, leases := s.connect(t, clientConfig{dialer: w}), make([]backend.Lease, 1000)
	for i := range leases {
		leases[i] = backend.Lease{Key: fmt.Sprint("shard-", i), Owner: rand.Text(), TTL: longTTL}
	}
	for _, step := range []func(*backend.Lease) error{
		func(l *backend.Lease) error {
			got, err := b.Acquire(t.Context(), *l)
			l.Token = got.Token
			return err
		},
		func(l *backend.Lease) error { return b.Renew(t.Context(), *l) },
		func(l *backend.Lease) error { return b.Release(t.Context(), *l) },
	} {
		mustRunConcurrently(t, len(leases), func(i int) error { return retryWhileUnavailable(t, func() error { return step(&leases[i]) }) })
	}
	s.checkConnections(t, w)
}

func testManyHoldsOfASession(t *testing.T, s *deployment) {
	effort.Long(t, "that a session keeps up with the renewals of 1,000 holds")
	w := new(faultDialer)
	// Set a long Patience. New acquisitions wait behind the renewals, and on a busy machine that
	// wait can take minutes.
	locks := openSession(t, s.connect(t, clientConfig{dialer: w}), mutex.Options{RenewEvery: 20 * time.Second, Patience: longTTL})
	mustRunConcurrently(t, 1000, func(i int) error {
		h, err := locks.Mutex(fmt.Sprint("renewed-", i)).Hold(t.Context())
		if err != nil {
			return err
		}
		// Wait until the hold is renewed.
		for first := h.Until(); h.Until().Sub(first) < time.Second && h.Err() == nil; {
			time.Sleep(time.Second)
		}
		return errors.Join(h.Err(), h.Unlock(t.Context()))
	})
	s.checkConnections(t, w)
}

// testManyWaiters checks that 300 waiters need only a few connections and streams. Each waiter has
// its own key, because waiters for the same key would queue inside the session.
func testManyWaiters(t *testing.T, s *deployment) {
	const n = 300
	key := func(i int) string { return fmt.Sprint("awaited-", i) }
	holder, holds := openSession(t, s.connect(t, clientConfig{}), mutex.Options{}), make([]*mutex.Hold, n)
	mustRunConcurrently(t, n, func(i int) (err error) {
		holds[i], err = holder.Mutex(key(i)).Hold(t.Context())
		return err
	})

	w := new(faultDialer)
	waiters := openSession(t, s.connect(t, clientConfig{dialer: w}), mutex.Options{})
	var g errgroup.Group
	for i := range n {
		g.Go(func() error {
			h, err := waiters.Mutex(key(i)).Hold(t.Context())
			if err != nil {
				return err
			}
			return h.Unlock(t.Context())
		})
	}
	mustRunConcurrently(t, n, func(i int) error {
		for end := time.Now().Add(2 * waitLimit); time.Now().Before(end); time.Sleep(time.Second) {
			if state, err := holder.Inspect(t.Context(), key(i)); err == nil && state.Waiting > 0 {
				return nil
			}
		}
		return fmt.Errorf("nobody waits for %s", key(i))
	})
	if s.countStreams != nil {
		if streams := s.countStreams(t); streams > n/10 {
			t.Errorf("the server has %d streams for %d waiters", streams, n)
		}
	}
	mustRunConcurrently(t, n, func(i int) error { return holds[i].Unlock(t.Context()) })
	must(t, g.Wait())
	if streams := w.peakStreamCount(); streams > n/10 {
		t.Errorf("%d waiters had %d streams at one time", n, streams)
	}
	s.checkConnections(t, w)
}

// testCycleCostDoesNotGrow checks that the traffic for a lock and unlock does not grow as a key is
// reused. It can't see the server's own work, so a store that keeps a history also needs a
// store-specific test.
func testCycleCostDoesNotGrow(t *testing.T, s *deployment) {
	w := new(faultDialer)
	m := openSession(t, s.connect(t, clientConfig{dialer: w}), mutex.Options{}).Mutex("much-used")
	// Take the minimum, since a slow cycle sends extra requests.
	cheapest := func(cycles int) (bytes int64) {
		for i := range cycles {
			before := w.bytes.Load()
			must(t, m.Do(t.Context(), func(context.Context) error { return nil }))
			if used := w.bytes.Load() - before; i == 0 || used < bytes {
				bytes = used
			}
		}
		return bytes
	}
	first := cheapest(20)
	cheapest(100)
	// Allow a factor of two, since a lagging node of a quorum misses some cycles and makes them
	// look cheaper.
	if last := cheapest(20); last > 2*first {
		t.Errorf("a cycle takes %d bytes, and took %d at first", last, first)
	}
}

// Each store must derive its tokens from the clock, so that tokens keep rising after a move to
// another store.
func testTokensFollowClock(t *testing.T, s *deployment) {
	before := time.Now()
	h, err := openSession(t, s.connect(t, clientConfig{}), mutex.Options{}).Mutex("clock").Hold(t.Context())
	must(t, err)
	token, after := int64(h.Token()), time.Now()
	if token < before.UnixMicro() || token > after.Add(time.Second).UnixMicro() {
		t.Errorf("got the token %d between %d and %d µs", token, before.UnixMicro(), after.UnixMicro())
	}
}

// wantStandbyLeadsAfter calls disturb while a standby waits in Lead. The standby must keep waiting,
// and become the leader once the lock is free. The function disturb must return once its fault has
// hit the standby, or once its argument ended reports that Lead has returned.
func wantStandbyLeadsAfter(t *testing.T, leader, standby backend.Backend, key string, disturb func(ended func() bool)) {
	t.Helper()
	locks := openSession(t, leader, mutex.Options{})
	held, err := locks.Mutex(key).Hold(t.Context())
	must(t, err)
	ended, candidate := make(chan error, 1), openSession(t, standby, mutex.Options{}).Mutex(key)
	go func() { ended <- candidate.Lead(t.Context(), func(context.Context) error { return nil }) }()
	waitFor(t, "standby", func() bool {
		state, err := locks.Inspect(t.Context(), key)
		return err == nil && state.Waiting > 0 || len(ended) > 0
	})
	disturb(func() bool { return len(ended) > 0 })
	must(t, held.Unlock(t.Context()))
	if err := <-ended; err != nil {
		t.Errorf("Lead returned %v, want it to wait and lead", err)
	}
}

// wantAcquiredByPolling checks that waiter, which receives no notifications, still gets the lock
// after holder releases it.
func wantAcquiredByPolling(t *testing.T, holder, waiter backend.Backend, key string) {
	t.Helper()
	held, err := openSession(t, holder, mutex.Options{}).Mutex(key).Hold(t.Context())
	must(t, err)
	m, ended := openSession(t, waiter, mutex.Options{}).Mutex(key), make(chan error, 1)
	go func() { ended <- m.Do(t.Context(), func(context.Context) error { return nil }) }()
	select {
	case err := <-ended:
		t.Fatalf("Do returned %v while the lock was held", err)
	// Give the waiter a second to start waiting. If the machine stalls, that may be too short; the
	// test then proves less, but does not fail.
	case <-time.After(time.Second):
	}
	must(t, held.Unlock(t.Context()))
	must(t, <-ended)
}

// wantGivesUpOnConflicts checks that Acquire fails after a limited number of writes. The store
// behind b must reject every write as a conflict, although the record never changes.
func wantGivesUpOnConflicts(t *testing.T, b backend.Backend, key string, writes *atomic.Int64) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), waitLimit)
	defer cancel()
	_, err := b.Acquire(ctx, backend.Lease{Key: key, Owner: rand.Text(), TTL: longTTL})
	if err == nil || ctx.Err() != nil || errors.Is(err, backend.ErrHeld) || writes.Load() == 0 || writes.Load() > 30 {
		t.Errorf("got %v after %d writes, want an error after a few", err, writes.Load())
	}
}

type roundTripper func(*http.Request) (*http.Response, error)

func (f roundTripper) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

// fakeResponse builds the response of a server that refuses r.
func fakeResponse(r *http.Request, status int, contentType, body string) (*http.Response, error) {
	if r.Body != nil {
		r.Body.Close()
	}
	w := httptest.NewRecorder()
	w.Header().Set("Content-Type", contentType)
	w.WriteHeader(status)
	w.WriteString(body)
	reply := w.Result()
	reply.Request = r
	return reply, nil
}
