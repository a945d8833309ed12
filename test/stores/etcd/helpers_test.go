package etcd_test

import (
	"context"
	"crypto/rand"
	"errors"
	"flag"
	"fmt"
	"os"
	"sync/atomic"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/etcd"
	"github.com/distmutex/distmutex/mutex"
)

func TestMain(m *testing.M) {
	// Run many tests in parallel, since most of them just wait for whole seconds to pass.
	_ = flag.Set("test.parallel", "16")
	os.Exit(m.Run())
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newBackend(t testing.TB, client *clientv3.Client, o etcd.Options) *etcd.Backend {
	t.Helper()
	b, err := etcd.New(client, &o)
	must(t, err)
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		_ = b.Close(ctx)
	})
	return b
}

func newLease(key string, ttl time.Duration) backend.Lease {
	return backend.Lease{Key: key, Owner: rand.Text(), TTL: ttl, Start: time.Now()}
}

// eventually waits until try returns nil.
func eventually(t testing.TB, what string, try func() error) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(20 * time.Millisecond) {
		err := try()
		if err == nil {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("want that %s, got for a minute: %v", what, err)
		}
	}
}

// awaitTurns waits until turns has risen by n. The time limit applies to each turn separately,
// since machines differ in speed.
func awaitTurns(t testing.TB, who string, turns *atomic.Int64, n int64) {
	t.Helper()
	before := turns.Load()
	for turn := range n {
		eventually(t, who+" can take turns", func() error {
			if got := turns.Load() - before; got <= turn {
				return fmt.Errorf("%d turns", got)
			}
			return nil
		})
	}
}

func newSession(t testing.TB, b backend.Backend, o *mutex.Options) *mutex.Session {
	t.Helper()
	s, err := mutex.NewSession(b, o)
	must(t, err)
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		_ = s.Close(ctx)
	})
	return s
}

const longTTL = 5 * time.Minute // a term that does not end during a test, even on a busy machine

func mustAcquire(t testing.TB, b backend.Backend, want backend.Lease) backend.Lease {
	t.Helper()
	got, err := b.Acquire(t.Context(), want)
	must(t, err)
	return got
}

func wantError(t testing.TB, what string, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Fatalf("%s: got %v, want %v", what, got, want)
	}
}

func wantHeld(t testing.TB, b backend.Backend, key string) {
	t.Helper()
	_, err := b.Acquire(t.Context(), newLease(key, longTTL))
	wantError(t, "Acquire by another owner", err, backend.ErrHeld)
}

// waitResult is what a Wait has returned.
type waitResult struct {
	backend.Lease
	err error
}

// startWaiter calls Wait in a goroutine, and returns once the waiter has joined the queue.
func startWaiter(ctx context.Context, t testing.TB, b *etcd.Backend, want backend.Lease) <-chan waitResult {
	t.Helper()
	var before backend.Inspection
	eventually(t, "Inspect is answered", func() (err error) { before, err = b.Inspect(ctx, want.Key); return err })
	done := make(chan waitResult, 1)
	go func() {
		got, err := b.Wait(ctx, want)
		done <- waitResult{got, err}
	}()
	eventually(t, "the waiter is in the queue", func() error {
		seen, err := b.Inspect(ctx, want.Key)
		if err == nil && seen.Waiting <= before.Waiting {
			err = fmt.Errorf("%d wait", seen.Waiting)
		}
		return err
	})
	return done
}

func awaitGrant(t testing.TB, done <-chan waitResult) backend.Lease {
	t.Helper()
	select {
	case r := <-done:
		if must(t, r.err); r.TTL == 0 {
			t.Fatal("Wait returned a hint, want a grant")
		}
		return r.Lease
	case <-time.After(time.Minute):
		t.Fatal("the waiter did not get the lock")
		return backend.Lease{}
	}
}

// storedKeys returns the keys below prefix, with the prefix removed, and their values.
func storedKeys(t testing.TB, client *clientv3.Client, prefix string) map[string]string {
	t.Helper()
	resp, err := client.Get(t.Context(), prefix, clientv3.WithPrefix())
	must(t, err)
	all := make(map[string]string)
	for _, kv := range resp.Kvs {
		all[string(kv.Key[len(prefix):])] = string(kv.Value)
	}
	return all
}
