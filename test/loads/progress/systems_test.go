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

// system is a column of the table.
type system struct {
	name   string
	start  starter
	traits progress.Traits
	level  func(testing.TB, string) // of package effort
}

// starter makes empty stores, which end with the test.
type starter func(*testing.T) progress.Open

const fair = progress.Ordered | progress.Sharing

// stores run alone, and behind fencing.
var stores = []system{
	{"memory", inMemory, fair, effort.Full},
	{"basic", basic, 0, effort.Full},
	{"quorum", quorumOfThree, progress.Sharing, effort.Full},
	{"cas that wakes", casThatWakes, fair, effort.Full},
	{"cas that polls", casThatPolls, fair, effort.Long},
	{"cas with a coarse clock", casWithCoarseClock, fair, effort.Long},
	{"redis", onRedis(redis.Options{}), fair, effort.Long},
	{"redis unordered", onRedis(redis.Options{Unordered: true}), progress.Sharing, effort.Long},
}

// sickQuorums have two healthy nodes of three.
var sickQuorums = []system{
	{"quorum with a dead node", quorumWith(deadNode), progress.Sharing, effort.Long},
	{"quorum with a slow node", quorumWith(slowNode), progress.Sharing, effort.Long},
}

// In a move, every second process uses both stores, and the others only one.
var moves = []system{
	{"move beside old", moving(inMemory, inMemory, oldStore), fair, effort.Full},
	{"move beside new", moving(inMemory, inMemory, newStore), fair, effort.Full},
	{"move with new down", moving(inMemory, down, oldStore), fair, effort.Full},
	{"move with old down", moving(down, inMemory, newStore), fair, effort.Long},
	{"move quorum to cas beside old", moving(quorumOfThree, casThatWakes, oldStore), progress.Sharing, effort.Long},
	{"move quorum to cas beside new", moving(quorumOfThree, casThatWakes, newStore), fair, effort.Long},
}

func systems() (all []system) {
	for _, s := range stores {
		all = append(all, s, system{s.name + " fenced", fenced(s.start), s.traits, effort.Long})
	}
	// Three servers make this the slowest system, so it does not run behind fencing too.
	all = append(all, system{"redis quorum", redisQuorum, fair, effort.Long})
	return slices.Concat(all, sickQuorums, moves)
}

func inMemory(*testing.T) progress.Open {
	store := memory.New(nil)
	return func(p *progress.Process) (backend.Backend, error) { return p.Remote(store), nil }
}

// basic has only Acquire, Renew and Release, and knows no readers.
func basic(*testing.T) progress.Open {
	store := exclusive{memory.New(nil)}
	return func(p *progress.Process) (backend.Backend, error) { return p.Remote(store), nil }
}

type exclusive struct{ backend.Backend }

func (e exclusive) Acquire(ctx context.Context, want backend.Lease) (backend.Lease, error) {
	want.Reader = false
	return e.Backend.Acquire(ctx, want)
}

// quorumOfThree has no order, since its nodes are no quorum.Queuers.
var quorumOfThree = quorumWith(inMemory)

// quorumWith is a quorum of the given node and two in memory.
func quorumWith(node starter) starter {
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
	deadNode = delayed(24 * time.Hour)        // silence is worse than a refused connection
	slowNode = delayed(20 * time.Millisecond) // not slow enough to be set aside
)

// delayed is a store in memory that lets each request wait for d.
func delayed(d time.Duration) starter {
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

func casThatWakes(*testing.T) progress.Open { return onStore(newTable()) }
func casThatPolls(*testing.T) progress.Open { return onStore(struct{ cas.Store }{newTable()}) }

// casWithCoarseClock knows the store's time to the second, as on Kubernetes and S3.
func casWithCoarseClock(*testing.T) progress.Open {
	coarse := newTable()
	coarse.tick = time.Second
	return onStore(coarse)
}

func onStore(s cas.Store) progress.Open {
	return func(p *progress.Process) (backend.Backend, error) { return cas.New(p.RemoteStore(s), nil) }
}

func fenced(start starter) starter {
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

// moving is a fleet in which the processes with an even index use one store alone.
func moving(from, to starter, alone int) starter {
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

func down(*testing.T) progress.Open {
	return func(p *progress.Process) (backend.Backend, error) { return p.Down(memory.New(nil)), nil }
}
