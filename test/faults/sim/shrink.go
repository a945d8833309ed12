package sim

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// Shrink removes one part of a plan after the other, for as long as fails reports that the smaller
// plan still fails.
func Shrink(p Plan, fails func(Plan) bool) Plan {
	for again := true; again; {
		again = false
		for _, less := range p.smallerPlans() {
			if fails(less) {
				p, again = less, true
				break
			}
		}
	}
	return p
}

// smallerPlans returns copies of the plan that each lack one part. The copies that lack the largest
// parts come first.
func (p *Plan) smallerPlans() (all []Plan) {
	with := func(change func(*Plan)) {
		q := p.clone()
		change(&q)
		all = append(all, q)
	}
	for i, c := range p.Clients {
		for j := range c.Programs {
			with(func(q *Plan) { q.Clients[i].Programs = slices.Delete(q.Clients[i].Programs, j, j+1) })
		}
	}
	for i := range p.Faults {
		with(func(q *Plan) { q.Faults = slices.Delete(q.Faults, i, i+1) })
	}
	for i, c := range p.Clients {
		for j, steps := range c.Programs {
			for k := range steps {
				with(func(q *Plan) {
					q.Clients[i].Programs[j] = slices.Delete(q.Clients[i].Programs[j], k, k+1)
				})
			}
		}
	}
	if p.Fresh {
		with(func(q *Plan) { q.Fresh = false })
	}
	if p.Shortens {
		with(func(q *Plan) { q.Shortens = false })
	}
	if p.Slow > 0 {
		with(func(q *Plan) { q.Slow = 0 })
	}
	if p.Twice > 0 {
		with(func(q *Plan) { q.Twice = 0 })
	}
	for i, c := range p.Clients {
		if c.Loss > 0 {
			with(func(q *Plan) { q.Clients[i].Loss = 0 })
		}
	}
	return all
}

func (p *Plan) clone() Plan {
	q := *p
	q.Nodes, q.Clients, q.Faults = slices.Clone(p.Nodes), slices.Clone(p.Clients), slices.Clone(p.Faults)
	for i := range q.Clients {
		q.Clients[i].Programs = slices.Clone(q.Clients[i].Programs)
		for j := range q.Clients[i].Programs {
			q.Clients[i].Programs[j] = slices.Clone(q.Clients[i].Programs[j])
		}
	}
	return q
}

var (
	modeNames      = [...]string{"rough", "amnesia under delayed restart", "one clock leaps", "beyond"}
	wildFaultNames = [numWilds]string{"", ": nodes forget and count", ": clocks race", ": clocks leap", ": locks are stolen"}
)

// String returns a readable description of the plan.
func (p *Plan) String() string {
	var s strings.Builder
	fmt.Fprintf(&s, "seed %d, %s%s: %d nodes, term %v, node time-out %v, up to %v one way, %d%% late, %d%% twice, queues %t, parks %t, batches %t, shortened counters %t, passive nodes %t\n",
		p.Seed, modeNames[p.Mode], wildFaultNames[p.Wild], len(p.Nodes), p.TTL, roundToMicros(p.NodeTimeout), p.Latency, p.Slow, p.Twice, p.Queues, p.Parks, p.Batches, p.Shortens, p.Passive)
	for i, n := range p.Nodes {
		fmt.Fprintf(&s, "  n%d: clock %v off and %d ppm fast, shares %t\n", i, roundToMicros(n.Offset), n.Rate, n.Shares)
	}
	for i, c := range p.Clients {
		fmt.Fprintf(&s, "  %c: clock %v off and %d ppm fast, loses %d%%, lingers %v\n",
			'A'+i, roundToMicros(c.Offset), c.Rate, c.Loss, roundToMicros(c.Linger))
		if c.TTL > 0 {
			fmt.Fprintf(&s, "    term %v, node time-out %v\n", c.TTL, roundToMicros(c.NodeTimeout))
		}
		for _, steps := range c.Programs {
			fmt.Fprintf(&s, "    %v\n", steps)
		}
	}
	for _, f := range p.Faults {
		fmt.Fprintf(&s, "  %v\n", &f)
	}
	return s.String()
}

var verbNames = [numVerbs]string{"hold", "lock", "try", "do", "close", "slots", "group", "job", "lead", "give", "revoke", "read", "try to read", "read in RDo", "revoke readers"}

func (s Step) String() string {
	return fmt.Sprintf("%s %d (after %v, within %v, %d writes after %v, stop %v)",
		verbNames[s.Verb], s.Key, roundToMicros(s.Pause), roundToMicros(s.Timeout), s.Writes, roundToMicros(s.Work), roundToMicros(s.Stop))
}

func (f *Fault) String() string {
	at := fmt.Sprintf("%v at %v for %v: ", f.Kind, roundToMicros(f.At), roundToMicros(f.For))
	if f.Lurks {
		at = "lurking " + at
	}
	switch f.Kind {
	case Refuse, Detour:
		return at + fmt.Sprintf("%c and n%d, way %d, by %v", 'A'+f.Client, f.Node, f.Way, roundToMicros(f.By))
	case Cut:
		return at + fmt.Sprintf("clients %b from nodes %b, way %d", f.Clients, f.Nodes, f.Way)
	case Stop, Die:
		return at + string(rune('A'+f.Client))
	case Sleep:
		return at + fmt.Sprintf("%c for %v", 'A'+f.Client, roundToMicros(f.By))
	}
	return at + fmt.Sprintf("n%d by %v", f.Node, f.By.Round(time.Microsecond))
}
