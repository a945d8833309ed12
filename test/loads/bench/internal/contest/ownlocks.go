package contest

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// readerHold is long enough that the lock limits the readers, and not the processors.
const readerHold = 20 * time.Millisecond

// besideOwnLock returns a scenario in which processes use one key of PostgreSQL or etcd.
func besideOwnLock(on store, processes int) scenario {
	sc := scenario{servers: 1, link: farLink, processes: processes, length: time.Second,
		job:     spec{Job: "cycles", Store: on, Clients: 1, Goroutines: 1, Patient: true},
		columns: []column{rate, perFloor, inReads, inWrites, jain, longest}}
	who := fmt.Sprintf("%d processes, one key, over 1 ms", processes)
	if processes == 1 {
		who = "free key, over 1 ms"
		sc.length = contendedRound
	}
	if on == onEtcd {
		sc.name = "etcd-" + itoa(processes)
		sc.what = "etcd, " + who
		sc.peers = []string{concurrencyPeer, ours}
		sc.length *= 2 // etcd serves a new watch of the past only every 100 ms
	} else {
		sc.name = "postgres-" + itoa(processes)
		sc.what = "PostgreSQL, " + who
		sc.peers = []string{advisoryPeer, ours, oursListening}
	}
	return sc
}

// reading returns the scenario with some readers in each process, and no writer.
func (sc scenario) reading(goroutines int) scenario {
	sc.name += "-readers-" + itoa(goroutines)
	sc.what += fmt.Sprintf(": readers alone, %d in each process", goroutines)
	sc.peers = []string{advisoryPeer, ours} // readers never wait, so Listen changes nothing
	sc.job.Readers = true
	sc.job.Goroutines = goroutines
	sc.job.Hold = readerHold
	return sc
}

// The page's tables of PostgreSQL and etcd.
var (
	ownLockRates = []line{
		{what: "**PostgreSQL**, free key", scenario: "postgres-1", column: rate},
		{what: "8 processes, one key", scenario: "postgres-8", column: rate},
		{what: "readers alone: 8 processes", scenario: "postgres-8-readers-1", column: rate},
		{what: "– 32 processes", scenario: "postgres-32-readers-1", column: rate},
		{what: "– 8 processes of 4 goroutines", scenario: "postgres-8-readers-4", column: rate},
		{what: "**etcd**, free key", scenario: "etcd-1", column: rate},
		{what: "32 processes, one key", scenario: "etcd-32", column: rate},
	}
	ownLockWaits = []line{
		{what: "PostgreSQL, 8 processes", scenario: "postgres-8", column: longest},
		{what: "etcd, 32 processes", scenario: "etcd-32", column: longest},
	}
)

// ownLockTables has the medians over the rounds, and how they were measured. It is empty if none was.
func ownLockTables(a results) string {
	const own = "the store's own lock"
	text := a.table("cycles/s", []string{own, ours, "× own lock"}, ownLockRates, a.ownLockCells)
	text += a.table("longest wait, ms", []string{own, ours}, ownLockWaits, a.ownLockCells)
	return text + a.delaysOf(onPostgres) + a.delaysOf(onEtcd)
}

func (a results) ownLockCells(l line) []string {
	sc, _ := find(l.scenario)
	own := sc.peers[0]
	var figures, multiples []string
	for _, peer := range sc.peers[1:] {
		figures = append(figures, a.figure(l.scenario, peer, l.column))
		multiples = append(multiples, multiple(quantile(a.ratios(l.scenario, peer, own, rate.key), 0.5)))
	}
	cells := []string{a.figure(l.scenario, own, l.column), strings.Join(figures, " / ")}
	if l.column == rate {
		cells = append(cells, strings.Join(multiples, " / "))
	}
	return cells
}

// delaysOf says how long the cheapest requests to a store took. It is empty if none was measured.
func (a results) delaysOf(on store) string {
	var server string
	var reads, writes []float64
	for _, sc := range scenarios {
		if sc.job.Store != on {
			continue
		}
		for _, r := range a.rounds(sc) {
			server = r.Server
			reads = append(reads, r.Values["link read"]/1000)
			writes = append(writes, r.Values["link write"]/1000)
		}
	}
	if len(reads) == 0 {
		return ""
	}
	return fmt.Sprintf("%s: a round trip took %.1f to %.1f ms, and with a write %.1f to %.1f ms.\n",
		server, slices.Min(reads), slices.Max(reads), slices.Min(writes), slices.Max(writes))
}
