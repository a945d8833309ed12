package progress

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/cas"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/backend/move"
	"github.com/distmutex/distmutex/backend/quorum"
	"github.com/distmutex/distmutex/backend/redis"
	"github.com/distmutex/distmutex/fencing"
	"github.com/distmutex/distmutex/internal/sleep"
	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/internal/testing/progress"
)

// system is a backend configuration on which every load runs.
type system struct {
	name          string
	start         storeStarter
	traits        progress.Traits
	requireEffort func(testing.TB, string) // effort.Full or effort.Long
}

// storeStarter starts an empty store for the duration of a test, and returns a function that opens
// a client of it.
type storeStarter func(*testing.T) progress.Open

const orderedAndSharing = progress.Ordered | progress.Sharing

// baseSystems are each tested twice: alone, and behind the fencing layer.
var baseSystems = []system{
	{name: "memory", start: inMemory, traits: orderedAndSharing, requireEffort: effort.Full},
	{name: "basic", start: basicStore, traits: 0, requireEffort: effort.Full},
	{name: "quorum", start: quorumOfThree, traits: progress.Sharing, requireEffort: effort.Full},
	{name: "cas that wakes", start: casWithNotifications, traits: orderedAndSharing, requireEffort: effort.Full},
	{name: "cas that polls", start: casWithPolling, traits: orderedAndSharing, requireEffort: effort.Long},
	{name: "cas with a coarse clock", start: casWithCoarseClock, traits: orderedAndSharing, requireEffort: effort.Long},
	{name: "redis", start: onRedis(redis.Options{}), traits: orderedAndSharing, requireEffort: effort.Long},
	{name: "redis unordered", start: onRedis(redis.Options{Unordered: true}), traits: progress.Sharing, requireEffort: effort.Long},
}

// degradedQuorums have two healthy nodes of three.
var degradedQuorums = []system{
	{"quorum with a dead node", quorumWith(deadNode), progress.Sharing, effort.Long},
	{"quorum with a slow node", quorumWith(slowNode), progress.Sharing, effort.Long},
}

// moveSystems test a migration between two stores with package move. Every second process uses both
// stores, and the others use only one.
var moveSystems = []system{
	{"move beside old", migratingStores(inMemory, inMemory, oldStore), orderedAndSharing, effort.Full},
	{"move beside new", migratingStores(inMemory, inMemory, newStore), orderedAndSharing, effort.Full},
	{"move with new down", migratingStores(inMemory, unavailableStore, oldStore), orderedAndSharing, effort.Full},
	{"move with old down", migratingStores(unavailableStore, inMemory, newStore), orderedAndSharing, effort.Long},
	{"move quorum to cas beside old", migratingStores(quorumOfThree, casWithNotifications, oldStore), progress.Sharing, effort.Long},
	{"move quorum to cas beside new", migratingStores(quorumOfThree, casWithNotifications, newStore), orderedAndSharing, effort.Long},
}

func allSystems() (all []system) {
	for _, s := range baseSystems {
		all = append(all, s, system{s.name + " fenced", withFencing(s.start), s.traits, effort.Long})
	}
	// Add the Redis quorum without a fenced variant, to save time: its three servers make it the
	// slowest system.
	all = append(all, system{"redis quorum", redisQuorum(nil), orderedAndSharing, effort.Long})
	return slices.Concat(all, degradedQuorums, moveSystems)
}

func inMemory(*testing.T) progress.Open {
	store := memory.New(nil)
	return func(p *progress.Process) (backend.Backend, error) { return p.Remote(store), nil }
}

// basicStore starts a store that offers only Acquire, Renew and Release, and does not support
// shared leases.
func basicStore(*testing.T) progress.Open {
	store := exclusiveOnlyBackend{memory.New(nil)}
	return func(p *progress.Process) (backend.Backend, error) { return p.Remote(store), nil }
}

type exclusiveOnlyBackend struct{ backend.Backend }

func (e exclusiveOnlyBackend) Acquire(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	want.Reader = false
	return e.Backend.Acquire(ctx, want)
}

// quorumOfThree does not order its waiters, since its nodes don't implement quorum.Queuer.
var quorumOfThree = quorumWith(inMemory)

// quorumWith is a quorum of the given node and two in memory.
func quorumWith(node storeStarter) storeStarter {
	return func(t *testing.T) progress.Open {
		open := node(t)
		b, c := memory.New(nil), memory.New(nil)
		return func(p *progress.Process) (backend.Backend, error) {
			a, err := open(p)
			if err != nil {
				return nil, err
			}
			return quorum.New([]backend.Backend{a, p.Remote(b), p.Remote(c)}, nil)
		}
	}
}

var (
	// deadNode never answers, which is worse for the quorum than a refused connection.
	deadNode = delayedStore(24 * time.Hour)

	// slowNode is slow, but not so slow that the quorum stops using it.
	slowNode = delayedStore(20 * time.Millisecond)
)

// delayedStore is a store in memory that lets each request wait for d.
func delayedStore(d time.Duration) storeStarter {
	delay := func(ctx context.Context, c backend.Call) (backend.Reply, error) {
		if !sleep.For(ctx, d) {
			return backend.Reply{}, ctx.Err()
		}
		return c.Next(ctx)
	}
	return func(*testing.T) progress.Open {
		store := backend.Wrap(memory.New(nil), backend.NewLayer(backend.Hooks{Around: delay}))
		return func(p *progress.Process) (backend.Backend, error) { return p.Remote(store), nil }
	}
}

func casWithNotifications(*testing.T) progress.Open { return onStore(newMemoryTable()) }
func casWithPolling(*testing.T) progress.Open       { return onStore(struct{ cas.Store }{newMemoryTable()}) }

// casWithCoarseClock starts a cas store whose clock has a resolution of one second, as on
// Kubernetes and S3.
func casWithCoarseClock(*testing.T) progress.Open {
	coarse := newMemoryTable()
	coarse.clockResolution = time.Second
	return onStore(coarse)
}

func onStore(s cas.Store) progress.Open {
	return func(p *progress.Process) (backend.Backend, error) { return cas.New(p.RemoteStore(s), nil) }
}

func withFencing(start storeStarter) storeStarter {
	return func(t *testing.T) progress.Open {
		open := start(t)
		layer := fencing.Middleware(fencing.NewCounter(0))
		return func(p *progress.Process) (backend.Backend, error) {
			b, err := open(p)
			if err != nil {
				return nil, err
			}
			return layer(b), nil
		}
	}
}

const (
	oldStore = iota
	newStore
)

// migratingStores simulates a migration between two stores. Processes with an odd index use both
// stores. The others use only one: oldStore or newStore, as the last argument says.
func migratingStores(from, to storeStarter, alone int) storeStarter {
	return func(t *testing.T) progress.Open {
		open := [2]progress.Open{from(t), to(t)}
		return func(p *progress.Process) (backend.Backend, error) {
			if p.Index%2 == 0 {
				return open[alone](p)
			}
			old, err := open[oldStore](p)
			if err != nil {
				return nil, err
			}
			next, err := open[newStore](p)
			if err != nil {
				return nil, err
			}
			return move.New(old, next)
		}
	}
}

func unavailableStore(*testing.T) progress.Open {
	return func(p *progress.Process) (backend.Backend, error) { return p.Down(memory.New(nil)), nil }
}
