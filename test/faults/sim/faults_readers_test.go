package sim_test

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/distmutex/distmutex/test/faults/sim"
)

// sharingFaults are deliberate bugs in how readers and writers exclude each other.
var sharingFaults = []plantedFault{
	{name: "a node lets readers pass a waiting writer", law: sim.Progress, maxSeeds: 300, edits: []edit{
		{simPkg, "return before(q.reservedFor) || slices.ContainsFunc(q.tickets, before)", "return false && slices.ContainsFunc(q.tickets, before)"},
	}},
}

// These scenarios have caused bugs in other libraries' read-write locks. Here every caller must get
// the lock, and no invariant may be violated.
func TestReadersKeepAllLawsInKnownHardCases(t *testing.T) {
	skipIfSingleSeed(t)
	does := func(verb sim.Verb, pause, work time.Duration) []sim.Step {
		return []sim.Step{{Verb: verb, Key: sim.SharedKey, Pause: pause, Timeout: time.Second, Writes: 10, Work: work / 10}}
	}
	for name, s := range map[string]struct {
		programs [][]sim.Step // one for each client
		faults   []sim.Fault
	}{
		"readers outlast a term": {programs: [][]sim.Step{does(sim.Read, ms, 500*ms), does(sim.Read, 5*ms, 700*ms), does(sim.Hold, 20*ms, 10*ms)}},
		"a lease ends while its reader waits": {
			programs: [][]sim.Step{does(sim.Read, ms, 50*ms), does(sim.Hold, 20*ms, 400*ms)},
			faults:   []sim.Fault{{Kind: sim.Stop, Client: 0, At: 1600 * time.Microsecond, For: 300 * ms}},
		},
		"a process reads again while another writes": {
			programs: [][]sim.Step{slices.Concat(does(sim.Read, ms, 30*ms), does(sim.Read, 0, 30*ms)), does(sim.Hold, 10*ms, 300*ms)},
		},
	} {
		t.Run(name, func(t *testing.T) {
			p := faultlessPlan(3)
			p.Waiters, p.Faults = true, s.faults
			for i := range p.Nodes {
				p.Nodes[i].Shares = true
			}
			for _, program := range s.programs {
				p.Clients = append(p.Clients, sim.ClientPlan{})
				p.Clients[len(p.Clients)-1].Programs = [][]sim.Step{program}
			}
			r := sim.Run(t, p, true)
			for _, b := range r.Breaches {
				t.Error(b)
			}
			writers := regexp.MustCompile(fmt.Sprintf(`holds [A-Z]%d\.`, sim.SharedKey)).FindAllString(strings.Join(r.Timeline, "\n"), -1)
			if got, want := r.Reads+len(writers), len(slices.Concat(s.programs...)); got != want {
				t.Errorf("%d steps got the lock, want all %d", got, want)
			}
		})
	}
}
