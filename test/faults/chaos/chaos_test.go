package main

import (
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/redis/go-redis/v9/logging"

	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// TestMain runs a client process if the environment asks for one.
func TestMain(m *testing.M) {
	logging.Disable()
	if text := os.Getenv(clientEnv); text != "" {
		if err := clientMain(text); err != nil {
			fmt.Fprintln(os.Stderr, "chaos client:", err)
			os.Exit(1)
		}
		os.Exit(0)
	}
	os.Exit(m.Run())
}

// smallConfig configures a run that is short enough for a test.
func smallConfig(t *testing.T, f redistest.Flavour) config {
	redistest.NeedsControl(t, f)
	return config{
		Flavour: f, Nodes: 5, Make: implOurs, Mode: modeMinority, Seed: 1, Acquisitions: 20, Least: 5 * time.Second, Limit: 2 * time.Minute,
		Clients: 4, Workers: 2, Keys: 3, Long: 20, TTL: 2 * time.Second, Dir: t.TempDir() + "/out",
	}
}

// All laws hold on real servers under every kind of fault.
func TestLawsHoldUnderFaults(t *testing.T) {
	effort.Long(t, "chaos")
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		for _, nodes := range []string{"5", "1", "sentinels", "cluster"} {
			t.Run(nodes, func(t *testing.T) {
				t.Parallel()
				c := smallConfig(t, f)
				if err := c.setServers(nodes); err != nil {
					t.Fatal(err)
				}
				if !c.isQuorum() {
					c.Workers, c.Long = 4, 2 // make the queue of waiters longer
				}
				wantLawsHold(t, c)
			})
		}
	})
}

// These runs are long, and have keys that are seldom locked. So each either sets clocks or loses data: a clock that
// is set back puts tokens ahead of the time, and a loss of data can then lower them (doc/guarantees.md).
func TestLawsHoldWithBatches(t *testing.T) {
	effort.Long(t, "chaos")
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		for name, leavesOut := range map[string]func(fault) bool{
			"no clock is set": func(f fault) bool { return f.setsClock },
			"no data is lost": func(f fault) bool { return f.mayLoseLocks && !f.setsClock },
		} {
			t.Run(name, func(t *testing.T) {
				c := smallConfig(t, f)
				c.Batches, c.Workers, c.Keys, c.Long, c.Acquisitions = true, 8, 24, 2, 500
				for _, f := range commonFaults(c.Nodes) {
					if !leavesOut(f) {
						c.Only = append(c.Only, f.name)
					}
				}
				wantLawsHold(t, c)
			})
		}
	})
}

// With Options.Quarantine or Options.Replicas, all guarantees must also hold under ordinary faults,
// such as lost and repeated messages.
func TestLawsHoldWithFailoverOptions(t *testing.T) {
	effort.Long(t, "chaos")
	redistest.Each(t, func(t *testing.T, f redistest.Flavour) {
		for make, nodes := range map[string]string{implQuarantine: "1", implReplicas: "sentinels"} {
			t.Run(make, func(t *testing.T) {
				t.Parallel()
				c := smallConfig(t, f)
				c.Make = make
				c.Least = 5 * c.quarantineTime()
				c.Long = 2
				if err := c.setServers(nodes); err != nil {
					t.Fatal(err)
				}
				wantLawsHold(t, c)
			})
		}
	})
}

// Processes with the nodes A B C and A B D exclude each other, while each that is killed comes back
// with the other list. Unguarded processes record no lists, and must show two holders.
func TestDeploysThatSwapANode(t *testing.T) {
	effort.Long(t, "chaos")
	deploys := func(t *testing.T) config {
		c := smallConfig(t, redistest.Redis8)
		c.Nodes, c.Deploys, c.Long, c.Acquisitions, c.Least = 4, true, 2, 500, 30*time.Second
		return c
	}
	t.Run(implOurs, func(t *testing.T) { wantLawsHold(t, deploys(t)) })
	t.Run(implUnguarded, func(t *testing.T) {
		c := deploys(t)
		c.Make, c.Only, c.Least = implUnguarded, []string{"slow node", "node cut off", "client killed"}, 10*time.Second
		if r := run(t, c); len(r.overlaps) == 0 {
			t.Errorf("no two holders in %d acquisitions, so the other run shows nothing", r.granted)
		}
	})
}

func wantLawsHold(t *testing.T, c config) {
	r := run(t, c)
	for _, failure := range r.failures() {
		t.Error(failure)
	}
	if r.granted == 0 || sum(r.faults) == 0 {
		t.Errorf("%d acquisitions under %d faults: nothing was shown", r.granted, sum(r.faults))
	}
	t.Logf("%d acquisitions, %d faults, %d stale accesses refused", r.granted, sum(r.faults), r.accesses.Stale)
}
