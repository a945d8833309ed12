package sim

import (
	"context"
	"maps"
	"slices"
	"time"
)

// deployLists has the lists of nodes of the two clients of a deploy. All have node 0.
var deployLists = [][2][]int{
	{{0, 1, 2}, {0, 1, 3}},
	{{0, 1, 2}, {0, 1, 3}},
	{{0, 1, 2}, {0, 3, 4}},
	{{0, 1, 2}, {0, 1, 2, 3, 4}},
	{{0, 1, 2, 3, 4}, {0, 1, 2, 3, 5}},
	{{0, 1, 2, 3, 4}, {0, 1, 5, 6, 7}},
}

// Deploy returns a random plan in which two clients with different lists of nodes want one lock. They
// come and go, so that each list is at times the older one. Node 0 keeps its data, and answers both
// clients in time, if last. All other links and nodes may fail.
func Deploy(seed int64) Plan {
	r := newRandStream(seed, 51)
	p := Plan{
		Seed: seed, Mode: Amnesia, Brief: true,
		TTL: r.between(100*ms, maxTTL).Truncate(ms), NodeTimeout: 160 * ms, Latency: ms / 2, Life: day,
		Waiters: r.percent(50),
		Queues:  r.percent(70),
		Clocks:  r.percent(50),
		Parks:   r.percent(30),
	}
	p.drawPassiveNodes()
	if p.Parks {
		// A client dies, and leaves a job's lock parked for longer than its list stays on record.
		p.Mode, p.Every = Rough, r.between(3*maxTTL, 4*maxTTL).Truncate(ms)
		p.Faults = append(p.Faults, Fault{Kind: Die, Client: r.intN(2), At: r.below(maxTTL)})
	}
	lists := deployLists[r.intN(len(deployLists))]
	for range slices.Max(lists[1]) + 1 {
		p.Nodes = append(p.Nodes, NodePlan{Offset: r.between(-maxClockOffset, maxClockOffset), Rate: r.plusOrMinus(4000)})
	}
	for i, list := range lists {
		c := ClientPlan{Nodes: list, Rate: r.plusOrMinus(4000), Retry: r.percent(50), Programs: [][]Step{nil}}
		for range 2 + r.intN(5) {
			s := Step{Verb: []Verb{Hold, Lock, TryLock, Do}[r.intN(4)], Timeout: r.below(maxTTL), Writes: 2, Work: r.below(p.TTL)}
			s.Pause = r.below([]time.Duration{ms, 50 * ms, 2 * maxTTL}[r.intN(3)])
			if p.Parks {
				s.Verb = Job
			}
			c.Programs[0] = append(c.Programs[0], s)
		}
		p.Clients = append(p.Clients, c)
		p.Faults = append(p.Faults, Fault{Kind: Detour, Client: i, For: faultsEnd, Way: Requests, By: r.below(10 * ms)})
		for range r.intN(3) {
			f := Fault{Kind: Refuse, Client: i, Node: list[1+r.intN(len(list)-1)], At: r.below(faultsEnd)}
			f.For = r.below(faultsEnd - f.At)
			if p.Parks {
				continue // a park is kept only from the lists that ask one of its nodes
			}
			if r.percent(30) {
				f.Kind, f.For = []FaultKind{Wipe, Crash, Freeze}[r.intN(3)], min(f.For, maxTTL)
			}
			p.Faults = append(p.Faults, f)
		}
	}
	return p
}

// listInUse is an entry in a node's record of lists.
type listInUse struct {
	name string
	ends time.Duration
}

// Address and the next two methods implement hooks.Registrar.
func (d *driver) Address() string { return d.Name() }

func (d *driver) Latency() time.Duration { return 0 }

// Register does what lists.lua of package redis does.
func (d *driver) Register(ctx context.Context, lives map[string]time.Duration, oldest string) ([]string, error) {
	n := d.n
	r, _, err := d.roundTrip(ctx, opRegister, noOwner, func() (r reply) {
		n.lists = slices.DeleteFunc(n.lists, func(l listInUse) bool { return l.ends <= n.clock() })
		for _, name := range slices.Sorted(maps.Keys(lives)) {
			i := slices.IndexFunc(n.lists, func(l listInUse) bool { return l.name == name })
			if i < 0 {
				if i = len(n.lists); name == oldest {
					i = 0
				}
				n.lists = slices.Insert(n.lists, i, listInUse{name: name})
			}
			n.lists[i].ends = max(n.lists[i].ends, n.clock()+d.termOnNode(lives[name]))
		}
		for _, l := range n.lists {
			r.lists = append(r.lists, l.name)
		}
		return r
	})
	return r.lists, err
}
