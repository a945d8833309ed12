package contest

import (
	"fmt"
	"slices"
	"time"
)

// readerHold is long enough that the lock limits the readers, and not the processors.
const readerHold = 20 * time.Millisecond

// besideOwnLock returns a scenario in which processes use one key of PostgreSQL or etcd.
func besideOwnLock(on store, processes int) scenario {
	sc := scenario{servers: 1, link: farLink, processes: processes, length: time.Second,
		job:     spec{Job: "cycles", Store: on, Clients: 1, Goroutines: 1, Patient: true},
		columns: []column{rate, perFirst, inReads, inWrites, jain, longest}}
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

var ownLockRates = []line{
	{"**PostgreSQL**: free key", "postgres-1", ours},
	{"8 processes, one key", "postgres-8", ours},
	{"the same with `Listen`", "postgres-8", oursListening},
	{"32 processes that only read", "postgres-32-readers-1", ours},
	{"**etcd**: free key", "etcd-1", ours},
	{"32 processes, one key", "etcd-32", ours},
}

// ownLockTable has the medians over the rounds, and how they were measured. It is empty if none was.
func ownLockTable(a results) string {
	text := a.rateTable([]string{ours, "the store's own lock", "ratio"}, ownLockRates, func(l line) []string {
		sc, _ := find(l.scenario)
		return a.compare(l, sc.peers[0])
	})
	return text + a.delaysOf(onPostgres) + a.delaysOf(onEtcd)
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
	return fmt.Sprintf("%s: a round trip took %.2f to %.2f ms, and with a write %.2f to %.2f ms.\n",
		server, slices.Min(reads), slices.Max(reads), slices.Min(writes), slices.Max(writes))
}
