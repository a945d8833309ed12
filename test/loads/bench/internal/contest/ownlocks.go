package contest

import (
	"fmt"
	"slices"
	"time"
)

// readerHold is how long a reader holds the lock. It is long enough that the lock, not the CPU,
// limits the readers' rate.
const readerHold = 20 * time.Millisecond

// nativeLockScenario returns a scenario that compares distmutex with the native lock of PostgreSQL
// or etcd. All processes use one key.
func nativeLockScenario(on storeKind, processes int) scenario {
	sc := scenario{servers: 1, linkDelay: crossZoneDelay, processes: processes, minRoundLength: time.Second,
		job:     jobSpec{Job: "cycles", Store: on, Clients: 1, Goroutines: 1, Patient: true},
		columns: []column{rateColumn, rateRatioColumn, grantIntervalInReadsColumn, grantIntervalInWritesColumn, fairnessColumn, longestWaitColumn}}
	who := fmt.Sprintf("%d processes, one key, over 1 ms", processes)
	if processes == 1 {
		who = "free key, over 1 ms"
		sc.minRoundLength = contendedRoundLength
	}
	if on == onEtcd {
		sc.name = "etcd-" + itoa(processes)
		sc.title = "etcd, " + who
		sc.peers = []string{concurrencyPeer, distmutexPeer}
		// Use longer rounds, since etcd takes up to 100 ms to serve a new watch that starts at a
		// past revision.
		sc.minRoundLength *= 2
	} else {
		sc.name = "postgres-" + itoa(processes)
		sc.title = "PostgreSQL, " + who
		sc.peers = []string{advisoryPeer, distmutexPeer, distmutexListenPeer}
	}
	return sc
}

// withReaders returns the scenario with some readers in each process, and no writer.
func (sc scenario) withReaders(goroutines int) scenario {
	sc.name += "-readers-" + itoa(goroutines)
	sc.title += fmt.Sprintf(": readers alone, %d in each process", goroutines)
	// Leave out distmutexListenPeer: without a writer, readers never wait, so LISTEN would change
	// nothing.
	sc.peers = []string{advisoryPeer, distmutexPeer}
	sc.job.Readers = true
	sc.job.Goroutines = goroutines
	sc.job.Hold = readerHold
	return sc
}

var nativeLockRateRows = []rateRow{
	{"**PostgreSQL**: free key", "postgres-1", distmutexPeer},
	{"8 processes, one key", "postgres-8", distmutexPeer},
	{"the same with `Listen`", "postgres-8", distmutexListenPeer},
	{"32 processes that only read", "postgres-32-readers-1", distmutexPeer},
	{"**etcd**: free key", "etcd-1", distmutexPeer},
	{"32 processes, one key", "etcd-32", distmutexPeer},
}

// nativeLockTable returns a table of the median rates of distmutex and of each store's native lock,
// and says how they were measured. It returns "" if there are no results.
func nativeLockTable(a results) string {
	text := a.rateTable([]string{distmutexPeer, "the store's own lock", "ratio"}, nativeLockRateRows, func(l rateRow) []string {
		sc, _ := findScenario(l.scenario)
		return a.comparisonCells(l, sc.peers[0])
	})
	return text + a.describeDelays(onPostgres) + a.describeDelays(onEtcd)
}

// describeDelays says how long the cheapest requests to a store took. It returns "" if there are no
// measurements.
func (a results) describeDelays(on storeKind) string {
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
