package redis_test

import (
	"context"
	crand "crypto/rand"
	"errors"
	"flag"
	"log/slog"
	"net"
	"os"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/conformance"
	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// TestMain runs eight tests at a time, as the Makefile does, unless -parallel says otherwise. These
// tests mostly wait for servers. With the default of one test per core, a run on two cores would
// use up most of go test's timeout.
func TestMain(m *testing.M) {
	if err := flag.Set("test.parallel", "8"); err != nil {
		panic(err)
	}
	os.Exit(m.Run())
}

// onEachServer runs a test on the servers of redistest.Each. Under "make long" it also runs the
// test on miniredis.
func onEachServer(t *testing.T, test func(t *testing.T, s *redistest.Server)) {
	onEachFlavour(t, func(t *testing.T, f redistest.Flavour) { test(t, redistest.StartNew(t, f)) })
}

func onEachFlavour(t *testing.T, test func(t *testing.T, f redistest.Flavour)) {
	t.Parallel()
	redistest.Each(t, test)
	if effort.IsLong() && !slices.Contains(redistest.Flavours(), redistest.Miniredis) {
		t.Run(string(redistest.Miniredis), func(t *testing.T) { test(t, redistest.Miniredis) })
	}
}

// isSelectedFlavour reports whether the n-th slow test should run on the server flavour f. Each
// such test gets one flavour, round-robin, since it covers much the same on all of them.
func isSelectedFlavour(f redistest.Flavour, n int) bool {
	all := redistest.Flavours()
	return all[n%len(all)] == f
}

// onRealServer runs a test on real servers that it may kill and freeze.
func onRealServer(t *testing.T, test func(t *testing.T, s *redistest.Server), args ...string) {
	t.Parallel()
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		redistest.NeedsControl(t, f)
		test(t, redistest.StartNew(t, f, args...))
	})
}

// wakeUpLimit is less than the shortest poll interval, which is a second. So a waiter that
// continues within this time was notified.
const wakeUpLimit = 900 * time.Millisecond

// trueWithin polls ok, and reports whether it becomes true within d. If this process or one of the
// servers stalls, at most 50 ms of the stall count toward d. So an overloaded machine can't cause a
// false failure, though it can hide a real delay.
func trueWithin(d time.Duration, ok func() bool, servers ...*goredis.Client) bool {
	const stall = 50 * time.Millisecond
	for pause := 250 * time.Microsecond; !ok(); pause = min(2*pause, 10*time.Millisecond) {
		if d <= 0 {
			return false
		}
		began := time.Now()
		time.Sleep(pause)
		for _, s := range servers {
			s.Ping(context.Background())
		}
		d -= min(time.Since(began), stall)
	}
	return true
}

// arrivesWithin reports whether a buffered channel gets an element within d, as trueWithin measures
// it. It leaves the element there.
func arrivesWithin[T any](d time.Duration, from <-chan T, servers ...*goredis.Client) bool {
	return trueWithin(d, func() bool { return len(from) > 0 }, servers...)
}

// mustReturnWithin makes a call, and fails the test unless the call returns within d.
func mustReturnWithin(t *testing.T, what string, d time.Duration, call func() error, servers ...*goredis.Client) error {
	t.Helper()
	answer := make(chan error, 1)
	go func() { answer <- call() }()
	if !arrivesWithin(d, answer, servers...) {
		t.Fatalf("%s went on for %v", what, d)
	}
	return <-answer
}

// longTimeoutOptions returns go-redis's defaults, but with time-outs that outlast a stall.
func longTimeoutOptions(addr string) *goredis.Options {
	return &goredis.Options{Addr: addr, DialTimeout: redistest.Patience, ReadTimeout: redistest.Patience}
}

// longTimeoutClusterOptions is like longTimeoutOptions, for a cluster.
func longTimeoutClusterOptions(addrs ...string) *goredis.ClusterOptions {
	return &goredis.ClusterOptions{Addrs: addrs, DialTimeout: redistest.Patience, ReadTimeout: redistest.Patience}
}

// defaultClient returns a client with long time-outs and go-redis's other defaults: it repeats a
// request that got no answer, and ignores the end of a context.
func defaultClient(t *testing.T, addr string, edits ...func(*goredis.Options)) *goredis.Client {
	t.Helper()
	o := longTimeoutOptions(addr)
	for _, edit := range edits {
		edit(o)
	}
	c := goredis.NewClient(o)
	t.Cleanup(func() { c.Close() })
	return c
}

func newBackend(t *testing.T, c goredis.UniversalClient) *redis.Backend {
	t.Helper()
	return newQuietBackend(t, c, redis.Options{})
}

// newUnorderedBackend returns a backend with Options.Unordered, whose waiters get hints.
func newUnorderedBackend(t *testing.T, c goredis.UniversalClient) *redis.Backend {
	t.Helper()
	return newQuietBackend(t, c, redis.Options{Unordered: true})
}

// newUnguardedBackend returns a backend for a test that goes on at once after its server has lost
// data, or that counts the commands of scripts.
func newUnguardedBackend(t testing.TB, c goredis.UniversalClient) *redis.Backend {
	t.Helper()
	return newQuietBackend(t, c, *unguardedOptions())
}

func unguardedOptions() *redis.Options {
	return &redis.Options{Unguarded: true, Logger: slog.New(slog.DiscardHandler)}
}

// newQuietBackend returns a backend that logs nothing, and sends no checks for the locks that it
// holds, so that a test can count requests. The test's cleanup closes the backend, but
// leaves the client open.
func newQuietBackend(t testing.TB, c goredis.UniversalClient, o redis.Options) *redis.Backend {
	t.Helper()
	o.Logger = slog.New(slog.DiscardHandler)
	b, err := redis.New(c, &o)
	if err != nil {
		t.Fatal(err)
	}
	b.StopWatching()
	t.Cleanup(func() { mustClose(t, b) })
	return b
}

func mustClose(t testing.TB, b redis.Closer) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	if err := b.Close(ctx); err != nil {
		all := make([]byte, 1<<20)
		t.Errorf("close: %v\n%s", err, all[:runtime.Stack(all, true)])
	}
}

// relaxForMiniredis skips the expiry checks on miniredis if a real server is available to run them.
// The default term suits miniredis too, since redistest.ExpiryHook ends no key early.
func relaxForMiniredis(h conformance.Harness, f redistest.Flavour) conformance.Harness {
	if f == redistest.Miniredis {
		h.NoExpiry = !slices.Contains(redistest.Flavours(), redistest.Miniredis)
	}
	return h
}

// newLease returns a lease for a new attempt, with a random owner and the current time as Start.
func newLease(key string, ttl time.Duration) backend.Lease {
	return backend.Lease{Key: key, Owner: crand.Text(), TTL: ttl, Start: time.Now()}
}

func mustAcquire(t *testing.T, b backend.Backend, want backend.Lease) backend.Lease {
	t.Helper()
	got, err := b.Acquire(t.Context(), want)
	if err != nil {
		t.Fatalf("acquire: %v", err)
	}
	if got.Key != want.Key || got.Owner != want.Owner || got.TTL != want.TTL || got.Token <= 0 {
		t.Fatalf("acquire: got key %q, term %v, token %d for %q, %v", got.Key, got.TTL, got.Token, want.Key, want.TTL)
	}
	return got
}

func mustRelease(t *testing.T, b backend.Backend, held backend.Lease) {
	t.Helper()
	if err := b.Release(t.Context(), held); err != nil {
		t.Fatalf("release: %v", err)
	}
}

// retryWhileUnknown repeats a call whose outcome is unknown, until it is known.
func retryWhileUnknown(t *testing.T, call func() error) error {
	for deadline := time.Now().Add(30 * time.Second); ; time.Sleep(5 * time.Millisecond) {
		err := call()
		if err == nil || errors.Is(err, backend.ErrHeld) || errors.Is(err, backend.ErrLost) || time.Now().After(deadline) || t.Context().Err() != nil {
			return err
		}
	}
}

// mustAcquireRetrying acquires a lease, and retries while the outcome is unknown.
func mustAcquireRetrying(t *testing.T, b backend.Backend, want backend.Lease) backend.Lease {
	t.Helper()
	var got backend.Lease
	err := retryWhileUnknown(t, func() (err error) {
		got, err = b.Acquire(t.Context(), want)
		return err
	})
	if err != nil {
		t.Fatalf("acquire: %v", err)
	}
	return got
}

// demote makes a server the replica of a primary that is down.
func demote(t *testing.T, c *goredis.Client) {
	t.Helper()
	host, port, _ := net.SplitHostPort(redistest.Unused(t))
	if err := c.Do(t.Context(), "replicaof", host, port).Err(); err != nil {
		t.Fatal(err)
	}
}

// ownerOf returns the owner of a lock on a server, without the "no waiters" prefix.
func ownerOf(c goredis.Cmdable, key string) string {
	return strings.TrimPrefix(c.Get(context.Background(), key).Val(), redis.Unawaited)
}

// storedKeys lists the keys on the server, except the guard's.
func storedKeys(t *testing.T, c goredis.Cmdable) []string {
	t.Helper()
	keys, err := c.Keys(context.Background(), "*").Result()
	if err != nil {
		t.Fatal(err)
	}
	return slices.DeleteFunc(keys, redistest.IsGuardKey)
}

// lockKeys lists the keys on the server that are neither counters nor tombstones.
func lockKeys(t *testing.T, c goredis.Cmdable) []string {
	t.Helper()
	return slices.DeleteFunc(storedKeys(t, c), func(k string) bool { return strings.HasPrefix(k, "distmutex:") })
}

// eventually polls until ok returns true, and fails the test if that takes over a minute.
func eventually(t *testing.T, what string, ok func() bool) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); !ok(); time.Sleep(2 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("not within a minute: %s", what)
		}
	}
}
