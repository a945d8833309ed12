package redis_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// checkList checks List on a database that is too large for a single SCAN call.
func checkList(t *testing.T, c goredis.UniversalClient) {
	b, ctx := newBackendWithOptions(t, c, &redis.Options{MaxTTL: time.Hour}), t.Context()
	_, err := c.Pipelined(ctx, func(p goredis.Pipeliner) error {
		for i := range 3000 {
			p.Set(ctx, fmt.Sprint("a/data ", i), "", 0)
		}
		return p.Set(ctx, "distmutex:1:holder\x00garbage", "", 0).Err()
	})
	if err != nil {
		t.Fatal(err)
	}
	keys := []string{"a/*", "a/[x]", "a/{tag}b", "a/c}d", "a/{}", "a/\xff", "a/revoked", "a/released", "a*", "b"}
	for i := range 100 {
		keys = append(keys, fmt.Sprint("a/", i))
	}
	holds := make(map[string]backend.Lease)
	for i, key := range keys {
		holds[key] = mustAcquire(t, b, newLease(key, time.Hour))
		if i%2 == 0 {
			mustPark(t, b, holds[key], week)
		} else if err := b.Describe(ctx, holds[key], nightlyHolder); err != nil {
			t.Fatal(err)
		}
	}
	mustRelease(t, b, holds["a/released"])
	if _, err := b.Revoke(ctx, "a/revoked", holds["a/revoked"].Token); err != nil {
		t.Fatal(err)
	}
	for _, prefix := range []string{"", "a/", "a*", "a/[", "a/{", "a/1", "none"} {
		all, err := b.List(ctx, prefix)
		if err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, l := range all {
			got = append(got, l.Key)
			revoked := l.Key == "a/revoked"
			if l.Token != holds[l.Key].Token || l.Revoked != revoked || !revoked && (l.Holder == nil || l.Parked != (slices.Index(keys, l.Key)%2 == 0)) {
				t.Errorf("got %+v", l)
			}
		}
		want := slices.DeleteFunc(slices.Sorted(slices.Values(keys)), func(k string) bool { return k == "a/released" || !strings.HasPrefix(k, prefix) })
		if !slices.Equal(got, want) {
			t.Errorf("prefix %q: got %q, want %q", prefix, got, want)
		}
	}
}

func TestListFindsLocksOnAServer(t *testing.T) {
	onEveryRealServer(t, func(t *testing.T, s *redistest.Server) {
		checkList(t, goredis.NewClient(longTimeoutOptions(s.Addr)))
		wantCommandCounts(t, s.Client(), map[string]int{"keys": 0})
		if _, err := newQuietBackend(t, s.Client(), redis.Options{Plain: true}).List(t.Context(), ""); !errors.Is(err, errors.ErrUnsupported) {
			t.Errorf("Plain: %v, want errors.ErrUnsupported", err)
		}
	})
}

func TestListFindsLocksOnACluster(t *testing.T) {
	effort.Full(t, "clusters, rings and quorums of Redis")
	onCluster(t, 3, 0, func(t *testing.T, c *redistest.Cluster) {
		checkList(t, goredis.NewClusterClient(longTimeoutClusterOptions(redistest.Addrs(c.Masters)...)))
		b := newClusterBackend(t, c)
		c.Masters[1].Kill()
		if all, err := b.List(t.Context(), ""); !errors.Is(err, backend.ErrUnavailable) {
			t.Errorf("while a primary is down: %d locks, %v; want ErrUnavailable", len(all), err)
		}
	})
}

func TestListFindsLocksOnARing(t *testing.T) {
	effort.Full(t, "clusters, rings and quorums of Redis")
	t.Parallel()
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		redistest.NeedsReal(t, f)
		checkList(t, ringOf(redistest.Start(t, f, 2), time.Minute))
	})
}

func TestListSaysWhichRightIsMissing(t *testing.T) {
	onEveryRealServer(t, func(t *testing.T, s *redistest.Server) {
		admin := newBackend(t, s.Client())
		for _, key := range []string{"app:job", "other:job"} {
			mustPark(t, admin, mustAcquire(t, admin, newLease(key, 20*time.Second)), week)
		}
		with := func(more ...string) *redis.Backend {
			as := createUser(t, []*redistest.Server{s}, slices.Concat(scriptRights, more, []string{"~app:*", "~distmutex:1:*{app:*"})...)
			return newBackend(t, defaultClient(t, s.Addr, as))
		}
		if _, err := with().List(t.Context(), "app:"); !isPermissionError(err) || !strings.Contains(err.Error(), "+scan") {
			t.Errorf("without +scan: %v", err)
		}
		b := with("+scan")
		if all, err := b.List(t.Context(), "app:"); err != nil || len(all) != 1 {
			t.Errorf("the user's own locks: %+v, %v", all, err)
		}
		if _, err := b.List(t.Context(), ""); !isPermissionError(err) || !strings.Contains(err.Error(), "prefix") {
			t.Errorf("all locks: %v", err)
		}
	})
}
