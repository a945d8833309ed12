package redis_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/backend/redis/internal/guard"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

func longReaderLease(key string) backend.Lease { return newReaderLease(key, 5*time.Minute) }

func newReaderLease(key string, ttl time.Duration) backend.Lease {
	l := newLease(key, ttl)
	l.Reader = true
	return l
}

var longTermOptions = redis.Options{MaxTTL: 5 * time.Minute}

// renewUntilServerHasKey renews a lease until a server has its key.
func renewUntilServerHasKey(t *testing.T, p *quorumClient, held backend.Lease, s *redistest.Server) {
	t.Helper()
	eventually(t, "the server has the key", func() bool {
		held.Start = time.Now()
		if err := p.Renew(t.Context(), held); err != nil {
			t.Fatal(err)
		}
		return s.Look().Exists(t.Context(), held.Key).Val() == 1
	})
}

func TestReaderOutlivesARollingRestartWhileAWriterWaits(t *testing.T) {
	onThreeServers(t, func(t *testing.T, s []*redistest.Server) {
		readers, writers := newQuorumClient(t, longTermOptions, s...), newQuorumClient(t, longTermOptions, s...)
		mustDeclareNew(t, readers.Quorum)
		held := mustAcquire(t, readers, longReaderLease("k"))
		for _, x := range s {
			renewUntilServerHasKey(t, readers, held, x)
		}
		writer := newLease("k", time.Minute)
		if _, err := writers.Acquire(t.Context(), newLease("k", time.Minute)); !errors.Is(err, backend.ErrHeld) || errors.Is(err, backend.ErrSplit) {
			t.Fatalf("a writer: got %v, want ErrHeld", err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan struct{})
		defer func() { cancel(); <-done }()
		go func() {
			defer close(done)
			for ctx.Err() == nil {
				hint, _ := writers.Wait(ctx, writer)
				writer.Ticket = hint.Ticket
			}
		}()
		eventually(t, "the writer stops new readers", func() bool {
			late := longReaderLease("k")
			_, err := readers.Acquire(t.Context(), late)
			_ = readers.Release(t.Context(), late)
			return errors.Is(err, backend.ErrHeld)
		})
		for _, x := range s {
			x.Restart()
			renewUntilServerHasKey(t, readers, held, x)
		}
		if seen, err := writers.Inspect(t.Context(), "k"); err != nil || seen.Readers == 0 {
			t.Errorf("Inspect: got %+v, %v; want the reader", seen, err)
		}
	})
}

// One node's address is redirected to another node's server. A renewal does not check the server's
// identity, so the server itself must refuse to count a reader twice.
func TestReaderHasOneVoteOnAServerBehindTwoNodes(t *testing.T) {
	onThreeServers(t, func(t *testing.T, s []*redistest.Server) {
		p := newQuorumClient(t, longTermOptions, s...)
		mustDeclareNew(t, p.Quorum)
		held := mustAcquire(t, p, longReaderLease("k"))
		for _, x := range s {
			renewUntilServerHasKey(t, p, held, x)
		}
		// Point the first node at the second node's server. The quorum keeps using the first node,
		// and treats the second as the duplicate.
		p.routes[0].redirect(s[1].Addr)
		for range 20 { // each renewal tries to restore the lease on the first node
			held.Start = time.Now()
			_ = p.Renew(t.Context(), held)
			time.Sleep(10 * time.Millisecond)
		}
		p.routes[2].redirect("")
		if err := p.Renew(t.Context(), held); err == nil {
			t.Error("one server of three has renewed the lease")
		}
	})
}

func TestInspectAndProbeDistrustARestartedServerAndWriteNothing(t *testing.T) {
	onThreeServers(t, func(t *testing.T, s []*redistest.Server) {
		known := newQuorumClient(t, longTermOptions, s...)
		mustDeclareNew(t, known.Quorum)
		known.lockAndUnlockOnAll(t)
		mustAcquire(t, newQuorumClient(t, longTermOptions, s[0], s[1], nil), newLease("k", time.Minute))
		s[0].Restart()
		for name, p := range map[string]*quorumClient{"a process that knew the server": known, "a new one": newQuorumClient(t, longTermOptions, s...)} {
			if seen, err := p.Inspect(t.Context(), "k"); !errors.Is(err, backend.ErrUnavailable) {
				t.Errorf("%s: Inspect: got %+v, %v; want ErrUnavailable", name, seen, err)
			}
			if stamps, err := p.Probe(t.Context(), []string{"k", "free"}); err != nil || stamps[0] == 0 || stamps[1] != 0 {
				t.Errorf("%s: Probe: got %v, %v; want the first key held", name, stamps, err)
			}
		}
		if s[0].Look().Exists(t.Context(), guard.NodeRecordKey).Val() != 0 {
			t.Error("a record was written")
		}
	})
}
