package redis

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/distmutex/distmutex/backend/redis/internal/client"
	"github.com/distmutex/distmutex/backend/redis/internal/guard"
	"github.com/distmutex/distmutex/internal/redisclient"
)

// Deployment describes the servers of a Backend, and its safeguards against their failovers.
type Deployment struct {
	Cluster bool // the servers form a cluster
	Online  int  // the number of online replicas, summed over all primaries

	Quarantine time.Duration // the length of a quarantine; zero without Options.Quarantine
	Replicas   int           // the value of Options.Replicas
}

// Deployment describes the backend's servers, by sending INFO to each primary. It is plumbing for
// dmutex doctor.
func (b *Backend) Deployment(ctx context.Context) (Deployment, error) {
	infos, err := b.server.primaryInfos(ctx)
	if err != nil {
		return Deployment{}, fmt.Errorf("identify %s: %w", b.Name(), b.classifyError(client.Cause(ctx, err)))
	}
	d := Deployment{Replicas: b.server.replicas}
	if b.server.quarantineLog != nil {
		d.Quarantine = guard.Quarantine(b.server.maxTTL)
	}
	for _, info := range infos {
		d.Cluster = info.InCluster()
		d.Online += countReplicas(string(info)).connections
	}
	return d, nil
}

// DeclareNew is the operator's promise that the servers have never held a lock, which spares them
// the first quarantine. Without Options.Quarantine it does nothing.
//
// Call it once, after the replicas have connected and before the first attempt to lock, since even
// a refused attempt writes a key. If a primary has any key, DeclareNew writes nothing and returns
// ErrNotNew. Never call it at each start of a program: a server that has restarted empty looks new.
func (b *Backend) DeclareNew(ctx context.Context) error {
	if b.server.quarantineLog == nil {
		return nil
	}
	if err := b.server.declareNew(ctx); err != nil {
		return fmt.Errorf("declare %s new: %w", b.Name(), b.classifyError(client.Cause(ctx, err)))
	}
	return nil
}

// declareNew skips the first quarantine. It records each primary's tenure (its current period as
// primary) as having begun at time zero.
func (s *server) declareNew(ctx context.Context) error {
	if err := s.Begin(); err != nil {
		return err
	}
	defer s.Done()
	// Read the tenures before checking that the servers are empty, so that a server that restarts
	// after this point is not declared new.
	infos, err := s.primaryInfos(ctx, "all")
	if err != nil {
		return err
	}
	var lines strings.Builder
	for _, info := range infos {
		if err := s.checkReplicas(countReplicas(string(info)).connections, info.InCluster()); err != nil {
			return err
		}
		name := s.tenureName(info.Field("master_replid"))
		fmt.Fprintln(&lines, name+"/elections", info.Calls("replicaof")+info.Calls("slaveof"))
		fmt.Fprintln(&lines, name, 0)
	}
	if err := s.awaitEachPrimary(ctx, checkEmpty); err != nil {
		return err
	}
	set := goredis.NewCmd(ctx, "set", tenuresKey, lines.String(), "NX")
	if err := s.Do(ctx, set); err != nil {
		return err
	}
	if redisclient.IsNil(set.Err()) {
		return fmt.Errorf("%w: another client has just declared or used it", ErrNotNew)
	}
	if err := set.Err(); err != nil {
		return err
	}
	// Mark the servers as used: a later quarantine can only mean a restart or a failover, not that
	// they are new.
	s.quarantineLog.wasUsed.Store(true)
	for _, own := range s.ShardKeys(ctx, tenuresKey, len(infos)) {
		// Ignore a failure, since the declaration is stored already. A shard that misses this copy
		// gets it with its first lock.
		_ = s.Do(ctx, goredis.NewCmd(ctx, "set", own, lines.String(), "NX"))
	}
	return nil
}

func checkEmpty(ctx context.Context, primary goredis.Cmdable) error {
	keys, err := primary.DBSize(ctx).Result()
	if err == nil && keys > 0 {
		return fmt.Errorf("%w: it has %d keys", ErrNotNew, keys)
	}
	return err
}

// primaryInfos returns each primary's reply to INFO.
func (s *server) primaryInfos(ctx context.Context, sections ...string) ([]guard.Info, error) {
	var mu sync.Mutex
	var infos []guard.Info
	err := s.awaitEachPrimary(ctx, func(ctx context.Context, primary goredis.Cmdable) error {
		text, err := primary.Info(ctx, sections...).Result()
		mu.Lock()
		defer mu.Unlock()
		infos = append(infos, guard.Info(text))
		return err
	})
	if err != nil {
		return nil, err
	}
	return infos, nil
}

// awaitEachPrimary is like EachPrimary, but returns when ctx ends.
func (s *server) awaitEachPrimary(ctx context.Context, f func(context.Context, goredis.Cmdable) error) error {
	if err := s.Begin(); err != nil {
		return err
	}
	defer s.Done()
	_, err := client.Await(ctx, s.Client, func(ctx context.Context) (none struct{}, err error) {
		return none, s.EachPrimary(ctx, f)
	})
	return err
}
