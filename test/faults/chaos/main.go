// Chaos runs client processes that work under locks on one, three or five real
// servers. Meanwhile it kills, wipes, freezes and partitions the servers, moves
// their clocks, and loses, delays and repeats their messages. Then it checks
// whether two clients ever held one lock, whether tokens rose, and whether the
// fenced resource accepted a stale write.
//
// Behind sentinels and on a cluster it causes only faults that lose no data, among
// them planned failovers and moving slots.
//
//	go run ./test/faults/chaos -flavour redis8 -seed 1 -acquisitions 20000
//	go run ./test/faults/chaos -nodes 1,sentinels,cluster
//	go run ./test/faults/chaos -nodes 1 -client quarantine
//	go run ./test/faults/chaos -client redlock,redsync -mode beyond
//
// It needs Linux, gcc, and servers as internal/testing/redistest finds them. It exits
// with status 1 if distmutex broke a guarantee, and writes timelines of the
// violations to the folder that -out names.
package main

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/redis/go-redis/v9/logging"

	"github.com/distmutex/distmutex/internal/testing/redistest"
)

func main() {
	logging.Disable() // go-redis would log every deliberate fault
	if text := os.Getenv(clientEnv); text != "" {
		if err := clientMain(text); err != nil {
			fmt.Fprintln(os.Stderr, "chaos client:", err)
			os.Exit(1)
		}
		return
	}
	all := &commandTB{}
	parseFlags().run(all)
	if all.Failed() {
		os.Exit(1)
	}
}

// commandLine is what the command line asks for.
type commandLine struct {
	config
	flavours, nodes, implementations, modes, only string
}

func parseFlags() *commandLine {
	r := new(commandLine)
	c := &r.config
	flag.StringVar(&r.flavours, "flavour", "all", "redis7, redis8, valkey9, several with commas, or all")
	flag.StringVar(&r.nodes, "nodes", "5", "servers: 5 or 3, a quorum; 1, with a queue of waiters; sentinels; cluster; or several with commas")
	flag.StringVar(&r.implementations, "client", implOurs, "ours, quarantine, replicas, unguarded, eager, redlock, redsync, or several with commas")
	flag.StringVar(&r.modes, "mode", modeMinority, "minority: faults under which exclusion is promised; beyond: more; or both with a comma")
	flag.StringVar(&r.only, "only", "", "names of `faults`, with commas; empty: all")
	flag.Uint64Var(&c.Seed, "seed", 1, "what the faults are drawn from")
	flag.IntVar(&c.Acquisitions, "acquisitions", 20000, "how many end a run")
	flag.DurationVar(&c.Limit, "for", 30*time.Minute, "how long a run lasts at most")
	flag.IntVar(&c.Clients, "clients", 8, "client processes")
	flag.IntVar(&c.Workers, "workers", 6, "workers in each client process")
	flag.IntVar(&c.Keys, "keys", 24, "locks that all contend for")
	flag.IntVar(&c.Long, "long", 5, "how many of a hundred holds last for most of a term, or several")
	flag.DurationVar(&c.TTL, "ttl", time.Second, "term of a lease")
	flag.StringVar(&c.Dir, "out", filepath.Join(os.TempDir(), "distmutex-chaos"), "`folder` for histories, results and pictures")
	flag.Parse()
	return r
}

func (r *commandLine) run(all *commandTB) {
	if r.only != "" {
		r.Only = strings.Split(r.only, ",")
	}
	flavours := redistest.Known()
	if r.flavours != "all" {
		flavours = nil
		for f := range strings.SplitSeq(r.flavours, ",") {
			flavours = append(flavours, redistest.Flavour(f))
		}
	}
	for _, r.Flavour = range flavours {
		for nodes := range strings.SplitSeq(r.nodes, ",") {
			if err := r.setServers(nodes); err != nil {
				all.Error(err)
				return
			}
			r.runFlavour(all)
		}
	}
	printTable(os.Stdout, all.results)
}

// runFlavour runs all implementations and modes on one flavour.
func (r *commandLine) runFlavour(all *commandTB) {
	for mode := range strings.SplitSeq(r.modes, ",") {
		if mode == modeBeyondGuarantees && r.Topology != independent {
			all.Logf("not checked: -nodes %s has no faults of mode %s", r.Topology, modeBeyondGuarantees)
			continue
		}
		for client := range strings.SplitSeq(r.implementations, ",") {
			c := r.config
			c.Make, c.Mode = client, mode
			c.Dir = filepath.Join(c.Dir, c.name())
			all.runSubtest(func(tb *commandTB) {
				found := run(tb, c)
				s := found.summary()
				tb.results = append(tb.results, s)
				fmt.Fprintf(os.Stderr, "%s: %d acquisitions in %v, two in: %d, stale refused: %d, lost updates: %d, longest wait %v, Jain %.2f\n",
					c.name(), found.granted, found.took.Round(time.Second), len(found.overlaps)+len(found.allowedOverlaps), found.accesses.Stale, found.accesses.Lost,
					found.longestWait.Round(ms), s.Jain)
				for _, f := range found.failures() {
					tb.Errorf("%s: %s", c.name(), f)
				}
			})
		}
	}
}
