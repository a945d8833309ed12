package endtoend

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/distmutex/distmutex/adapters/redislock"
	"github.com/distmutex/distmutex/adapters/redsync"
	"github.com/distmutex/distmutex/adapters/redsync/redis/goredis/v9"
	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/internal/testing/redistest"
	"github.com/distmutex/distmutex/mutex"
)

// With GODEBUG=fips140=only, Go refuses SHA-1. A process reads that setting at its start, so the
// clients run in a child process.
func TestLocksWorkInStrictFIPSMode(t *testing.T) {
	const addrsEnv = "DISTMUTEX_TEST_FIPS_ADDRS"
	if addrs := strings.Fields(os.Getenv(addrsEnv)); len(addrs) > 0 {
		lockWithEachRedisClient(t, addrs)
		return
	}
	t.Parallel()
	f := redistest.Flavours()[0]
	redistest.NeedsReal(t, f)
	addrs := append([]string{redistest.StartNew(t, f).Addr}, redistest.Addrs(redistest.Start(t, f, 3))...)
	child := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
	child.Env = append(os.Environ(), "GODEBUG=fips140=only", addrsEnv+"="+strings.Join(addrs, " "))
	if out, err := child.CombinedOutput(); err != nil {
		t.Errorf("%v:\n%s", err, out)
	}
}

// lockWithEachRedisClient uses the first server alone, and the other three as a quorum.
func lockWithEachRedisClient(t *testing.T, addrs []string) {
	ctx := t.Context()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	single, err := redis.Open(ctx, nil, "redis://"+addrs[0])
	must(err)
	var patient redis.Options
	patient.Quorum.NodeTimeout = redistest.Patience
	quorum, err := redis.OpenQuorum(ctx, &patient, "redis://"+addrs[1], "redis://"+addrs[2], "redis://"+addrs[3])
	must(err)
	must(quorum.DeclareNew(ctx))

	// A client computes a reader's ID when the reader waits, which RDo may skip on a free key.
	_, err = single.(*redis.Backend).Wait(ctx, backend.Lease{Key: "waited", Owner: "reader", Reader: true, TTL: 20 * time.Second, Start: time.Now()})
	must(err)
	for _, b := range []backend.Backend{single, quorum} {
		s, err := mutex.NewSession(b, nil)
		must(err)
		job := func(context.Context) error { return nil }
		must(s.Mutex("report").Do(ctx, job))
		must(s.RWMutex("report").RDo(ctx, job))
		must(errors.Join(s.Close(ctx), backend.Close(ctx, b)))
	}

	client := redistest.NewClient(t, addrs[0])
	m := redsync.New(goredis.NewPool(client)).NewMutex("redsync", redsync.WithExpiry(time.Hour))
	must(m.Lock())
	_, err = m.Unlock()
	must(err)
	l, err := redislock.Obtain(ctx, client, "redislock", time.Hour, nil)
	must(err)
	must(l.Release(ctx))
}
