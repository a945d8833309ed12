package sql_test

import (
	"context"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/cas"
	"github.com/distmutex/distmutex/backend/sqldb"
	"github.com/distmutex/distmutex/internal/testing/effort"
)

// mustHandOver acquires a key on the backend holder, and starts a Wait for that key on b. It then
// calls beforeRelease, releases the key, and checks that the Wait succeeds.
func mustHandOver(t *testing.T, holder, b *cas.Backend, beforeRelease func()) {
	t.Helper()
	key := uniqueName()
	held := mustAcquire(t, holder, key, "holder")
	waited := make(chan error, 1)
	go func() {
		_, err := b.Wait(t.Context(), newLease(key, "waiter"))
		waited <- err
	}()
	awaitWaiters(t, holder, key, 1)
	beforeRelease()
	must(t, holder.Release(t.Context(), held))
	must(t, <-waited)
}

// A release notifies the first waiter, and a listener that fails is replaced.
func testListen(t *testing.T, d *database) {
	db, table := d.openPool(t, ""), uniqueName()
	var mu sync.Mutex
	var payloads []string
	var listeners, reports atomic.Int32
	heard := func(length int) func() bool {
		return func() bool {
			mu.Lock()
			defer mu.Unlock()
			for i, payload := range payloads {
				if len(payload) == length {
					payloads = payloads[i+1:]
					return true
				}
			}
			return false
		}
	}
	// These are the payload lengths of the listener's self-test and of a waiter's notification.
	const test, waiter = 26, 22
	holder := d.newBackend(t, db, sqldb.Options{Table: table})
	b := d.newBackend(t, db, sqldb.Options{Table: table, Report: func(error) { reports.Add(1) },
		Listen: func(ctx context.Context, channel string, notify func(string)) error {
			listeners.Add(1)
			defer listeners.Add(-1)
			return listenTo(d.dsn+"&application_name=listener")(ctx, channel, func(payload string) {
				notify(payload)
				mu.Lock()
				defer mu.Unlock()
				payloads = append(payloads, payload)
			})
		}})
	mustHandOver(t, holder, b, func() { eventually(t, "the listener hears its test", heard(test)) })
	eventually(t, "the waiter is notified", heard(waiter))

	mustHandOver(t, holder, b, func() {
		mustExec(t, db, "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name = 'listener'")
		eventually(t, "the failure is reported", func() bool { return reports.Load() == 1 })
	})
	if effort.IsLong() { // slow, since the backend takes seconds to replace a failed listener
		mustHandOver(t, holder, b, func() { eventually(t, "a new listener hears its test", heard(test)) })
		eventually(t, "the waiter is notified", heard(waiter))
	}
	must(t, b.Close(t.Context()))
	if listeners.Load() != 0 || reports.Load() != 1 {
		t.Errorf("after Close there are %d listeners and %d reports, want 0 and 1", listeners.Load(), reports.Load())
	}
}

// Notifications do not pass through a pooler. The backend must report that problem, and its waiters
// must fall back on polling.
func testListenerBehindPooler(t *testing.T, d *database) {
	pooled := make(chan error, 1)
	b := d.newBackend(t, d.openPool(t, ""), sqldb.Options{Table: uniqueName(), Listen: listenTo(d.dsn), Report: func(err error) { pooled <- err }})
	mustHandOver(t, b, b, func() {})
	select {
	case err := <-pooled:
		if e, ok := errors.AsType[*backend.Error](err); !ok || e.Op != "listen" || !strings.Contains(err.Error(), "notifications do not arrive") {
			t.Errorf("got the report %v", err)
		}
	case <-time.After(waitLimit):
		t.Error("nothing was reported")
	}
	mustHandOver(t, b, b, func() {})
}
