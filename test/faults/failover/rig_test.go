// Package failover_test has a short case for each safeguard against restarts and failovers of
// Redis.
package failover_test

import (
	"context"
	"crypto/rand"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

const (
	longQuarantine  = "?quarantine=true&max_ttl=10m" // this quarantine outlasts a test
	shortQuarantine = "?quarantine=true&max_ttl=1s"

	recordKey = "distmutex:1:tenures\x00{0}2:record"
)

// onServers runs a test in parallel with the others, on servers that it may restart.
func onServers(t *testing.T, test func(*testing.T, redistest.Flavour)) {
	effort.Full(t, "restarts and failovers of Redis")
	t.Parallel()
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		redistest.NeedsControl(t, f)
		test(t, f)
	})
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantError(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("got %v, want an error with %q", err, text)
	}
}

func wantQuarantine(t *testing.T, verb string, err error) {
	t.Helper()
	if _, ok := errors.AsType[*quorum.UncountedError](err); !ok || backend.UnavailableFor(err) <= 0 {
		t.Errorf("%s: got %v, want a quarantine and its length", verb, err)
	}
}

func eventually(t *testing.T, what string, done func() bool) {
	t.Helper()
	for end := time.Now().Add(redistest.Patience); !done(); time.Sleep(20 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("timed out before %s", what)
		}
	}
}

func urlOf(s *redistest.Server) string { return "redis://" + s.Addr }

// mustOpen opens a backend. The URL must already have a query.
func mustOpen(t testing.TB, url string) *redis.Backend { return mustOpenWith(t, redis.Options{}, url) }

func mustOpenWith(t testing.TB, o redis.Options, url string) *redis.Backend {
	t.Helper()
	o.Logger = slog.New(slog.DiscardHandler)
	b, err := redis.Open(t.Context(), &o, url+"&read_timeout=30s&dial_timeout=30s")
	must(t, err)
	t.Cleanup(func() { b.Close(context.Background()) })
	return b.(*redis.Backend)
}

func openAndDeclareNew(t *testing.T, url string) *redis.Backend {
	t.Helper()
	b := mustOpen(t, url)
	must(t, b.DeclareNew(t.Context()))
	return b
}

func newLease(b *redis.Backend, key string) backend.Lease {
	return backend.Lease{Key: key, Owner: rand.Text(), TTL: b.MaxTTL(), Start: time.Now()}
}

func tryAcquire(t *testing.T, b *redis.Backend, key string) error {
	_, err := b.Acquire(t.Context(), newLease(b, key))
	if u, ok := errors.AsType[*quorum.UncountedError](err); ok && u.Left == 0 {
		// The wait for earlier holders has used up a short term.
		_, err = b.Acquire(t.Context(), newLease(b, key))
	}
	return err
}

// mustBeGranted makes one attempt, which has to succeed without waiting for holders.
func mustBeGranted(t *testing.T, b *redis.Backend, key string) backend.Lease {
	t.Helper()
	held, err := b.Acquire(withShortDeadline{t.Context()}, newLease(b, key))
	must(t, err)
	return held
}

// withShortDeadline claims a deadline that is too near for any wait, but never ends by it.
type withShortDeadline struct{ context.Context }

func (withShortDeadline) Deadline() (time.Time, bool) { return time.Now().Add(time.Millisecond), true }

// mustAcquire repeats an attempt while the server is unavailable.
func mustAcquire(t *testing.T, b *redis.Backend, want backend.Lease) (held backend.Lease) {
	t.Helper()
	var err error
	eventually(t, "the server is available", func() bool {
		want.Start = time.Now()
		held, err = b.Acquire(t.Context(), want)
		return !errors.Is(err, backend.ErrUnavailable)
	})
	must(t, err)
	return held
}

// tryEachAcquisition tries each call that begins a hold, and returns the errors by the name of the
// call.
func tryEachAcquisition(t *testing.T, b *redis.Backend, held backend.Lease) map[string]error {
	ctx := t.Context()
	reader := newLease(b, "read")
	reader.Reader = true
	errs := map[string]error{"Acquire": tryAcquire(t, b, "free")}
	_, errs["Acquire of a reader"] = b.Acquire(ctx, reader)
	_, errs["Wait"] = b.Wait(ctx, newLease(b, "awaited"))
	_, errs["Wait of a reader"] = b.Wait(ctx, reader)
	_, errs["Transfer"] = b.Transfer(ctx, held, newLease(b, held.Key))
	return errs
}

func mustDo(t *testing.T, s *redistest.Server, command ...any) {
	t.Helper()
	must(t, s.Client().Do(t.Context(), command...).Err())
}

func startServers(t *testing.T, f redistest.Flavour, n int) []*redistest.Server {
	return redistest.Start(t, f, n, "--repl-diskless-sync-delay", "0", "--repl-diskless-sync", "no")
}

func replicaOf(t *testing.T, replica *redistest.Server, addr string) {
	host, port, _ := strings.Cut(addr, ":")
	mustDo(t, replica, "replicaof", host, port)
}

func promote(t *testing.T, s *redistest.Server) { mustDo(t, s, "replicaof", "no", "one") }

// attachReplicas connects the replicas to the primary, and waits until it has exactly these
// replicas.
func attachReplicas(t *testing.T, primary *redistest.Server, replicas ...*redistest.Server) {
	t.Helper()
	for _, r := range replicas {
		replicaOf(t, r, primary.Addr)
	}
	eventually(t, "the replicas are online", func() bool {
		return strings.Count(primary.Look().Info(t.Context(), "replication").Val(), "state=online") == len(replicas)
	})
	for _, r := range replicas {
		eventually(t, "the replica has loaded its copy", func() bool { return infoField(t, r, "Replication", "master_link_status") == "up" })
	}
}
