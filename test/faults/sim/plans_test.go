package sim_test

import (
	"strings"
	"testing"
	"time"

	"github.com/distmutex/distmutex/test/faults/sim"
)

const (
	ms  = time.Millisecond
	day = 24 * time.Hour
)

// faultlessPlan returns a plan to which a test adds its faults. Nodes that are not cut off answer
// within 4 ms.
func faultlessPlan(nodes int, clients ...sim.ClientPlan) sim.Plan {
	return sim.Plan{
		Seed: 1, TTL: 200 * ms, NodeTimeout: 60 * ms, Latency: 2 * ms, Life: day,
		Nodes: make([]sim.NodePlan, nodes), Clients: clients,
	}
}

// holdOnce returns a program that sleeps for pause, and then holds lock 0 for the duration work.
// During the hold it writes to the resource n times.
func holdOnce(pause, work time.Duration, n int) []sim.Step {
	return []sim.Step{{Verb: sim.Hold, Pause: pause, Timeout: 500 * ms, Writes: n, Work: work / time.Duration(n)}}
}

func clientWith(programs ...[]sim.Step) sim.ClientPlan { return sim.ClientPlan{Programs: programs} }

// cutFault returns a fault that cuts a client off from a bit set of nodes.
func cutFault(client int, nodes uint, from, to time.Duration) sim.Fault {
	return sim.Fault{Kind: sim.Cut, Clients: 1 << client, Nodes: nodes, At: from, For: to - from}
}

// farAheadCounter is a value for a token counter that exceeds every clock-based token of the run.
var farAheadCounter = sim.Stamp(10 * time.Second)

// regressionPlans are sequences of events that each break a flawed design. Letters stand for
// clients, with A for client 0, and numbers stand for nodes.
var regressionPlans = map[string]func() sim.Plan{
	// The token counters of nodes {0,1,3} are ahead of the clock. A gets a large token from {0,1},
	// and a smaller token from node 2. A is cut off from node 2 before it can raise the token
	// there. B can reach only {2,3,4}.
	"majority of the granting": func() sim.Plan {
		p := faultlessPlan(5, clientWith(holdOnce(ms, ms, 1)), clientWith(holdOnce(80*ms, ms, 1)))
		for _, i := range []int{0, 1, 3} {
			p.Nodes[i].Counter = farAheadCounter
		}
		p.Faults = []sim.Fault{cutFault(0, 0b11000, 0, 200*ms), cutFault(1, 0b00011, 0, 200*ms), cutFault(0, 0b00100, 3*ms, 60*ms)}
		p.Faults[2].Way = sim.Requests
		return p
	},
	// Client A reserves up to 16 extra tokens, to pass the lock between its two goroutines. Client
	// B reaches only one of A's nodes, and B's clock is behind the token counters. B's token must
	// still exceed all of A's tokens.
	"range of tokens": func() sim.Plan {
		p := faultlessPlan(5, clientWith(holdOnce(ms, 10*ms, 1), holdOnce(5*ms, 10*ms, 1)), clientWith(holdOnce(80*ms, ms, 1)))
		for i := range p.Nodes {
			p.Nodes[i].Counter = farAheadCounter
		}
		p.Faults = []sim.Fault{cutFault(0, 0b11000, 0, 200*ms), cutFault(1, 0b00011, 0, 200*ms)}
		return p
	},
	// Client A, whose clock is an hour ahead, holds the lock on nodes {0,1,2}. Node 2 loses its
	// data. After that node's quarantine, client B gets the lock on nodes {2,3,4}.
	"fast clock and a wipe": func() sim.Plan {
		a := clientWith(holdOnce(ms, 5*ms, 1))
		a.Offset = time.Hour
		p := faultlessPlan(5, a, clientWith(holdOnce(700*ms, ms, 1)))
		p.Mode = sim.Amnesia
		p.Faults = []sim.Fault{
			cutFault(0, 0b11000, 0, 1500*ms), cutFault(1, 0b00011, 0, 1500*ms),
			{Kind: sim.Wipe, Node: 2, At: 100 * ms, For: 5 * ms},
		}
		return p
	},
	// Client B, whose clock is an hour ahead, holds the lock once. The token counters then expire,
	// though all nodes are healthy. Client A takes the lock when the faults are over.
	"fast clock and ended counters": func() sim.Plan {
		b := clientWith(holdOnce(ms, 5*ms, 1))
		b.Offset = time.Hour
		p := faultlessPlan(3, clientWith(), b)
		p.Life, p.Fresh = sim.MinCounterLife, true
		p.Faults = []sim.Fault{{Kind: sim.Die, Client: 1, At: 500 * ms}}
		return p
	},
	// The token counters of nodes 0 and 1 are far ahead of all clocks. Client A locks and unlocks,
	// which shortens the counters' lifetime. Client B locks so much later that the counters would
	// have expired if they were not ahead. B must still get a larger token.
	"token ahead of a shortened counter": func() sim.Plan {
		p := faultlessPlan(3, clientWith(holdOnce(ms, 5*ms, 1)), clientWith(holdOnce(400*ms, ms, 1)))
		p.Shortens = true
		p.Nodes[0].Counter, p.Nodes[1].Counter = farAheadCounter, farAheadCounter
		return p
	},
	// A locks and unlocks. B, whose clock is an hour behind, locks soon afterwards and must still
	// get a larger token.
	"slow clock and a shortened counter": func() sim.Plan {
		b := clientWith(holdOnce(50*ms, ms, 1))
		b.Offset = -time.Hour
		p := faultlessPlan(3, clientWith(holdOnce(ms, 5*ms, 1)), b)
		p.Shortens = true
		return p
	},
	// Client A gets different tokens from the nodes, and is paused before it can raise the smaller
	// tokens. During the pause A's lease expires, and client B gets the lock.
	"pause before the raise": func() sim.Plan {
		p := faultlessPlan(3, clientWith(holdOnce(ms, ms, 3)), clientWith(holdOnce(202*ms, 5*ms, 1)))
		p.NodeTimeout = 400 * ms
		p.Nodes[0].Counter = farAheadCounter
		p.Faults = []sim.Fault{{Kind: sim.Stop, Client: 0, At: 1500 * time.Microsecond, For: 250 * ms}}
		return p
	},
	// Client A retries unanswered calls. Nodes {0,1,2} refuse A while client B holds the lock
	// there, and A's release on node 3 is slow. Then nodes {2,3,4} grant A the lock, while client C
	// can reach only nodes {0,1,3}.
	"slow release": func() sim.Plan {
		a := clientWith(holdOnce(10*ms, 100*ms, 1))
		a.Retry = true
		p := faultlessPlan(5, a, clientWith(holdOnce(ms, 30*ms, 1)), clientWith(holdOnce(80*ms, ms, 1)))
		p.Faults = []sim.Fault{
			cutFault(1, 0b11000, 0, 300*ms), cutFault(0, 0b00011, 30*ms, 300*ms), cutFault(2, 0b10100, 0, 300*ms),
			{Kind: sim.Lag, Node: 3, At: 10 * ms, For: 25 * ms, By: 80 * ms},
		}
		return p
	},
	// A's acquire arrives at node 2 after A's release.
	"late acquire": func() sim.Plan {
		p := faultlessPlan(3, clientWith(holdOnce(ms, ms, 1)))
		p.Faults = []sim.Fault{{Kind: sim.Lag, Node: 2, For: 4 * ms, By: 700 * ms}}
		return p
	},
	// Client A's machine is suspended for three terms while A holds the lock. When A resumes,
	// client B holds the lock.
	"sleep of a holder": func() sim.Plan {
		p := faultlessPlan(3, clientWith(holdOnce(ms, 200*ms, 20)), clientWith(holdOnce(10*ms, 100*ms, 10)))
		p.Faults = []sim.Fault{{Kind: sim.Sleep, Client: 0, At: 20 * ms, For: 30 * ms, By: 600 * ms}}
		return p
	},
}

// All laws hold on regressionPlans.
func TestPlans(t *testing.T) {
	skipIfSingleSeed(t)
	for name, plan := range regressionPlans {
		t.Run(name, func(t *testing.T) {
			p := plan()
			r := sim.Run(t, p, true)
			t.Logf("%v\n%s", &p, strings.Join(r.Timeline, "\n"))
			for _, b := range r.Breaches {
				t.Error(b)
			}
		})
	}
}
