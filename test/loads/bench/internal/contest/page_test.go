package contest

import (
	"bytes"
	"errors"
	"io"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/distmutex/distmutex/internal/testing/redistest"
)

func copyOfPage(t *testing.T) (path string) {
	text, err := os.ReadFile("../../../../../doc/performance.md")
	path = filepath.Join(t.TempDir(), "page.md")
	if err := errors.Join(err, os.WriteFile(path, text, 0o666)); err != nil {
		t.Fatal(err)
	}
	return path
}

func mustReadFile(t *testing.T, path string) string {
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func wantContains(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Errorf("want %q in:\n%s", part, text)
		}
	}
}

// uniformResults returns results for the whole page, in which every figure is v.
func uniformResults(v float64) results {
	a := results{}
	for _, sc := range pageScenarios() {
		r := roundRecord{Round: 1, Machine: "an abacus", Waits: []float64{1000 * v}, Values: map[string]float64{}}
		for _, c := range sc.columns {
			r.Values[c.key] = v * c.divisor
		}
		a[sc.name] = map[string][]roundRecord{}
		for _, peer := range sc.peers {
			a[sc.name][peer] = []roundRecord{r}
		}
	}
	return a
}

func TestPublishSkipsTablesWithMissingResults(t *testing.T) {
	path := copyOfPage(t)
	partial := uniformResults(222e6)
	delete(partial, "etcd-32")
	delete(partial, "open-cluster-5ms")
	if err := errors.Join(publish(uniformResults(111e6), path, ""), publish(partial, path, "")); err != nil {
		t.Fatal(err)
	}
	page := mustReadFile(t, path)
	wantContains(t, page, "1 goroutine | 222,000,000", "| a cycle | 222,000,000", "**etcd**: free key | 111,000,000",
		"| **distmutex** | 111,000,000", "| **distmutex** | 222,000,000")
	if strings.Contains(page, "1 goroutine | 111,000,000") {
		t.Errorf("the page keeps a table that was replaced:\n%s", page)
	}
	wantContains(t, mustReadFile(t, strings.TrimSuffix(path, "md")+"svg"), "111,000,000")
}

func TestPageNamesTheMachineOnce(t *testing.T) {
	path := copyOfPage(t)
	if err := publish(uniformResults(7), path, ""); err != nil {
		t.Fatal(err)
	}
	if got := strings.Count(mustReadFile(t, path), "an abacus"); got != 1 {
		t.Errorf("the page names the machine %d times, want once", got)
	}
}

func TestPublishRewritesTheReadme(t *testing.T) {
	readme := filepath.Join(t.TempDir(), "README.md")
	if err := os.WriteFile(readme, []byte(mustReadFile(t, "../../../../../README.md")), 0o666); err != nil {
		t.Fatal(err)
	}
	onlySick := results{}
	for _, name := range namesOf(sickNodeScenarios) {
		onlySick[name] = uniformResults(888)[name]
	}
	page := copyOfPage(t)
	if err := errors.Join(publish(uniformResults(777), page, readme), publish(onlySick, page, readme)); err != nil {
		t.Fatal(err)
	}
	wantContains(t, mustReadFile(t, page), "| **one key, frozen** | **distmutex** | 888 (888–888) |")
	wantContains(t, mustReadFile(t, readme),
		"| one key on that quorum, with a frozen node and a quarter of the load | 888 / 888 | 888 / 888 | 888 / 888 |",
		"| one key on a quorum of three | 777 / 777 | 777 / 777 | 777 / 777 |",
		"| many keys on one server | 777 / 777 | 777 / 777 | 777 / 777 |")
}

func TestSavedResultsRewriteThePage(t *testing.T) {
	s := settings{reportOnly: true, outDir: t.TempDir(), pagePath: copyOfPage(t)}
	var saved bytes.Buffer
	for _, sc := range usualHoldScenarios {
		r := roundWith(444, 888)
		r.Scenario, r.Peer = sc.name, distmutexPeer
		if err := r.write(&saved); err != nil {
			t.Fatal(err)
		}
	}
	if err := os.WriteFile(filepath.Join(s.outDir, "saved.jsonl"), saved.Bytes(), 0o666); err != nil {
		t.Fatal(err)
	}
	_, otherTables, _ := strings.Cut(mustReadFile(t, s.pagePath), "<!-- end of waits -->")
	if err := run(t.Context(), s, io.Discard); err != nil {
		t.Fatal(err)
	}
	wantContains(t, mustReadFile(t, s.pagePath), "| **cluster** | **distmutex** | 444 (444–444) | 888 (888–888) |", otherTables)
}

func TestTableRowsReferToExistingScenariosAndPeers(t *testing.T) {
	for _, l := range slices.Concat(redisRateRows, contentionRows, nativeLockRateRows) {
		if sc, _ := findScenario(l.scenario); !slices.Contains(sc.peers, l.ourPeer) {
			t.Errorf("no scenario %q measures %s", l.scenario, l.ourPeer)
		}
	}
}

func TestRatioUsesTheRoundedValues(t *testing.T) {
	for _, c := range []struct {
		ours, other float64
		want        string
	}{
		{ours: 62, other: 1000, want: "0.06"},
		{ours: 999, other: 1000, want: "1.0"},
		{ours: 139, other: 100, want: "1.4"},
		{ours: 997, other: 100, want: "10"},
		{ours: 13369, other: 100, want: "130"},
		{ours: 1.04, other: 1.96, want: "0.50"}, // shown as 1.0 and 2.0
		{ours: math.NaN(), other: 1, want: "–"},
		{ours: 1, other: math.NaN(), want: "–"},
	} {
		if got := (figure{value: c.ours}).formatRatioTo(figure{value: c.other}); got != c.want {
			t.Errorf("%v by %v is shown as %q, want %q", c.ours, c.other, got, c.want)
		}
	}
}

func TestNativeLockTableShowsRatiosFailuresAndDelays(t *testing.T) {
	of := func(cycles int) []roundRecord {
		var r roundRecord
		round := roundReport{Workers: []workerResult{{Cycles: cycles, Longest: 1e6 / float64(cycles)}}, Sums: map[string]float64{"seconds": 1}}
		r.fill(round, serverStats{}, linkDelays{read: 2000, write: 4000})
		return []roundRecord{r}
	}
	a := results{
		"postgres-1": {advisoryPeer: of(100), distmutexPeer: of(20), distmutexListenPeer: of(50)},
		"postgres-8": {advisoryPeer: of(400), distmutexPeer: of(10), distmutexListenPeer: {{Err: "it hung"}}},
		"etcd-32":    {concurrencyPeer: of(100), distmutexPeer: of(200)},
	}
	wantContains(t, nativeLockTable(a),
		"| **PostgreSQL**: free key | 20 (20–20) | 100 (100–100) | 0.20 |",
		"| the same with `Listen` | failed | 400 (400–400) | – |",
		"a round trip took 2.00 to 2.00 ms, and with a write 4.00 to 4.00 ms")
}

func TestRateTableShowsAFailedTuningInsteadOfTheNextBest(t *testing.T) {
	a := uniformResults(7)
	a["free"][redislockPeer+duplexSuffix] = []roundRecord{{Err: "it hung"}}
	wantContains(t, redisRateTable(a), "| 64 goroutines, free keys | 7 (7–7) | failed | – | redislock/tuned |")
}

func TestContentionTableShowsTheLongestWaitOfEachLock(t *testing.T) {
	of := func(rate, longestMillis float64) []roundRecord {
		return []roundRecord{{Values: map[string]float64{"rate": rate, "longest": 1000 * longestMillis}}}
	}
	a := results{
		"processes": {redsyncPeer: of(50, 500), distmutexPeer: of(20, 9), distmutexLingerPeer: of(400, 150)},
		"local":     {redsyncPeer + tunedSuffix: of(10, 1), redsyncPeer + duplexSuffix: of(30, 2)},
	}
	wantContains(t, contentionTable(a), `
| **one server** | distmutex | 20 (20–20) | 9 (9–9) |
|  | distmutex/Linger | 400 (400–400) | 150 (150–150) |
|  | redsync | 50 (50–50) | 500 (500–500) |
| **one server, 32 goroutines of one process** | redsync/tuned | 30 (30–30) | 2 (2–2) |

`)
}

func TestFailedPeerDoesNotStopTheOthers(t *testing.T) {
	if _, err := openSharedState(filepath.Join(t.TempDir(), "shared")); err != nil {
		t.Skip("not checked: ", err)
	}
	redistest.NeedsControl(t, redistest.Redis8)
	sc, _ := findScenario("one")
	sc.peers = []string{distmutexPeer + "/unknown", barePeer}
	s := settings{rounds: 1, roundLength: time.Millisecond, outDir: t.TempDir(), flavour: redistest.Redis8, log: t.Output()}
	if err := measure(t.Context(), s, sc); err != nil {
		t.Fatal(err)
	}
	a, err := loadResults(s.outDir)
	if err != nil {
		t.Fatal(err)
	}
	if !a.failed(sc.name, sc.peers[0]) || len(a.values(sc.name, barePeer, rateColumn.key)) != 1 {
		t.Errorf("got %v, want a failure of the first peer and a round of the second", a)
	}
}

func TestTimedOutRunFailsButStillWritesThePage(t *testing.T) {
	s := settings{scenarios: everyStoreScenario, timeLimit: time.Nanosecond, outDir: t.TempDir(), pagePath: copyOfPage(t), log: io.Discard}
	if err := run(t.Context(), s, io.Discard); err == nil {
		t.Error("the run has succeeded")
	}
	wantContains(t, mustReadFile(t, s.pagePath), "| a cycle | failed | failed |")
}

func TestStoreFigures(t *testing.T) {
	got, err := storeFigures("BenchmarkStores/etcd-2 \t 250\t 4800000 ns/op\t 4.7 cycle-ms\t 3.2 hand-over-ms\nPASS\n")
	if err != nil || got["cycle-ms"] != 4.7 || got["hand-over-ms"] != 3.2 {
		t.Errorf("got %v and %v, want 4.7 and 3.2", got, err)
	}
	if got, err := storeFigures("--- SKIP: BenchmarkStores/etcd\nPASS\n"); err == nil {
		t.Errorf("a skipped benchmark gave %v", got)
	}
}
