package redis_test

import (
	"errors"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

const listsKey = "distmutex:1:lists\x00"

// While A B C is in use, A B D gets no lock from B and D alone, although D has a copy of C's record.
// Wrapped clients all have one name, and a hand-written layer hides the methods of its node.
func TestSwappedNodeDoesNotCountBesideTheOlderList(t *testing.T) {
	t.Parallel()
	for name, wrap := range map[string]func(*goredis.Client) goredis.UniversalClient{
		"bare":    func(c *goredis.Client) goredis.UniversalClient { return c },
		"wrapped": func(c *goredis.Client) goredis.UniversalClient { return wrappedClient{c} },
	} {
		t.Run(name, func(t *testing.T) {
			redistest.NeedsControl(t, redistest.Redis8)
			s := redistest.Start(t, redistest.Redis8, 4)
			newDeclaredQuorum(t, redistest.Addrs(s))
			open := func(servers ...*redistest.Server) *redis.Quorum {
				var clients []goredis.UniversalClient
				for _, s := range servers {
					clients = append(clients, wrap(s.Client()))
				}
				o := redis.Options{Logger: slog.New(slog.DiscardHandler), Quorum: quorum.Options{NodeTimeout: longTimeout}}
				o.Node = func(b backend.Backend) backend.Backend { return struct{ backend.Backend }{b} }
				q, err := redis.NewQuorum(clients, &o)
				if err != nil {
					t.Fatal(err)
				}
				t.Cleanup(func() { mustClose(t, q) })
				return q
			}
			older, younger := open(s[0], s[1], s[2]), open(s[0], s[1], s[3])
			mustAcquire(t, older, newLease("older", 30*time.Second))
			s[3].Look().Set(t.Context(), listsKey, s[2].Look().Get(t.Context(), listsKey).Val(), time.Minute)
			mustAcquire(t, younger, newLease("younger", 30*time.Second))

			s[0].Kill()
			mustAcquire(t, older, newLease("k", 30*time.Second))
			_, err := younger.Acquire(t.Context(), newLease("free", 30*time.Second))
			if !errors.Is(err, backend.ErrUnavailable) || !strings.Contains(err.Error(), "another database number") {
				t.Errorf("got %v, want the error of an older list", err)
			}
		})
	}
}

// The owner on C ends in an index that a list of two nodes does not have.
func TestTransferAfterANodeWasRemoved(t *testing.T) {
	t.Parallel()
	addrs := redistest.Addrs(redistest.Start(t, redistest.Redis8, 3))
	before := newDeclaredQuorum(t, addrs)
	held := mustAcquire(t, before, newLease("k", 30*time.Second))
	if err := before.Park(t.Context(), held, time.Hour, backend.Holder{}); err != nil {
		t.Fatal(err)
	}
	if _, err := newDeclaredQuorum(t, addrs[1:]).Transfer(t.Context(), held, newLease("k", 30*time.Second)); err != nil {
		t.Error(err)
	}
}

// An idle client writes that record again after a flush.
func TestDeclareNewIgnoresTheRecordOfLists(t *testing.T) {
	t.Parallel()
	redistest.NeedsControl(t, redistest.Redis8)
	s := redistest.Start(t, redistest.Redis8, 1)
	s[0].Look().Set(t.Context(), listsKey, "1", time.Hour)
	if err := newUndeclaredQuorum(t, redistest.Addrs(s), &redis.Options{}).DeclareNew(t.Context()); err != nil {
		t.Error(err)
	}
}

func TestRecordOfLists(t *testing.T) {
	t.Parallel()
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		redistest.NeedsControl(t, f)
		s := redistest.StartClocked(t, f, 1)[0]
		if err := s.FixedClock(); err != nil {
			t.Skip("not checked:", err)
		}
		b, err := redis.New(s.Client(), nil)
		if err != nil {
			t.Fatal(err)
		}
		defer mustClose(t, b)
		register := func(when string, lives map[string]time.Duration, want ...string) {
			t.Helper()
			if got, err := redis.RegistrarOf(b).Register(t.Context(), lives, "oldest"); err != nil || !slices.Equal(got, want) {
				t.Fatalf("%s: got %q, %v, want %q", when, got, err, want)
			}
		}

		runID := s.Look().InfoMap(t.Context(), "server").Item("Server", "run_id")

		// This is the stored format. Its time lies ahead, as after the clock was set back.
		s.Look().Set(t.Context(), listsKey, "9999999999999\n0a,0b,0c 3600000 another\nparked:0a,0b,0c 10800000 "+runID, 3*time.Hour)
		register("a stored record", nil, "0a,0b,0c", "parked:0a,0b,0c", "inherited:0a,0b,0c")
		register("a short life", map[string]time.Duration{"0a,0b,0c": 1, "new": 4 * time.Hour}, "0a,0b,0c", "parked:0a,0b,0c", "new")
		s.MoveClock(30 * time.Minute)
		register("within the longer life", nil, "0a,0b,0c", "parked:0a,0b,0c", "new")

		s.MoveClock(time.Hour)
		s.Look().ConfigSet(t.Context(), "maxmemory", "1")
		register("a list that returns, on a full server", map[string]time.Duration{"0a,0b,0c": time.Hour}, "parked:0a,0b,0c", "new", "0a,0b,0c")

		register("the oldest list", map[string]time.Duration{"oldest": time.Hour}, "oldest", "parked:0a,0b,0c", "new", "0a,0b,0c")

		s.MoveClock(3 * time.Hour)
		if s.Look().Exists(t.Context(), listsKey).Val() != 0 {
			t.Error("the record outlasts its lists")
		}
	})
}
