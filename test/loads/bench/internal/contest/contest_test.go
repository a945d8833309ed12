package contest

import (
	"context"
	"fmt"
	"io"
	"math"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/distmutex/distmutex/internal/testing/effort"
	"github.com/distmutex/distmutex/internal/testing/redistest"
)

// TestMain also serves as the main function of the child processes, which run this test binary.
func TestMain(m *testing.M) {
	if os.Getenv(childEnv) != "" {
		if err := runChild(os.Stdin, os.Stdout); err != nil {
			fmt.Fprintln(os.Stderr, "bench process:", err)
			os.Exit(1)
		}
		return
	}
	os.Exit(m.Run())
}

// Every job runs for two short rounds with each of its peers, and the results make a table and a
// plot. Nothing here depends on speed.
func TestBenchmarkMeasuresEveryKindOfScenario(t *testing.T) {
	effort.Long(t, "the benchmark on real servers")
	redistest.NeedsControl(t, redistest.Redis8)
	few := []scenario{ // a smaller version of each kind
		smallScenario(t, "open-5ms", 2, 1),
		smallScenario(t, "open-sentinels-5ms", 2, 1),
		smallScenario(t, "open-cluster-5ms", 2, 1),
		smallScenario(t, "open-quorum-5ms", 2, 1),
		smallScenario(t, "keys-1ms", 2, 1),
		smallScenario(t, "one", 1, 1),
		smallScenario(t, "distinct-0.2ms", 1, 1),
		smallScenario(t, "processes", 3, 1),
		smallScenario(t, "sentinels-free", 1, 2),
		smallScenario(t, "cluster-free", 1, 2),
		smallScenario(t, "quorum-one-1ms", 1, 1),
		smallScenario(t, "dead1", 1, 1),
		smallScenario(t, "postgres-8", 2, 1),
		smallScenario(t, "postgres-8-readers-4", 2, 2),
		smallScenario(t, "etcd-32", 2, 1),
	}
	s := settings{rounds: 2, roundLength: 50 * time.Millisecond, outDir: t.TempDir(), flavour: redistest.Redis8, log: t.Output()}
	for _, sc := range few {
		if err := measure(t.Context(), s, sc); err != nil {
			t.Fatalf("%s: %v", sc.name, err)
		}
	}
	all, err := loadResults(s.outDir)
	if err != nil {
		t.Fatal(err)
	}
	if err := all.failures(few); err != nil {
		t.Fatal(err)
	}
	for _, sc := range few {
		for _, peer := range sc.peers {
			if n := len(all[sc.name][peer]); n != s.rounds {
				t.Errorf("%s: %s has %d rounds of %d", sc.name, peer, n, s.rounds)
			}
			for _, c := range sc.columns {
				// The hand-over figure is missing if no call has waited.
				optional := c == handOverColumn || peer == idealPeer && c == serverCPUColumn
				if c.cell(all, sc, peer) == "–" && !optional {
					t.Errorf("%s: %s has no %q", sc.name, peer, c.heading)
				}
			}
		}
		for _, what := range []string{"violations", "stale", "failures"} {
			if v := all.values(sc.name, distmutexPeer, what); len(v) > 0 && quantile(v, 1) > 0 {
				t.Errorf("%s: %v %s", sc.name, v, what)
			}
		}
	}
	// Check that no client bypasses the delay proxies: they must have counted requests from every
	// peer.
	for _, name := range namesOf(usualHoldScenarios) {
		for peer := range all[name] {
			if n := quantile(all.values(name, peer, requestsPerLockColumn.key), 0); !(n > 0) {
				t.Errorf("%s: %s sent %v requests for a lock", name, peer, n)
			}
		}
	}
	if n := all.values("processes", barePeer, "cycles"); len(n) == 0 || quantile(n, 0) == 0 {
		t.Errorf("the bare client made %v cycles", n)
	}
	if table := markdownReport(all); !strings.Contains(table, "### 8 processes, one key") {
		t.Errorf("the table lacks a scenario:\n%s", table)
	}
	if table := markdownReport(all); !strings.Contains(table, "to a `PING`") {
		t.Errorf("the table does not say what the links added:\n%s", table)
	}
	if svg := plot(all); !strings.Contains(svg, ">distmutex<") {
		t.Errorf("the plot lacks a peer:\n%s", svg)
	}
}

// smallScenario is a scenario with fewer processes, goroutines and peers.
func smallScenario(t *testing.T, name string, processes, goroutines int) scenario {
	chosen, err := selectScenarios(name)
	if err != nil {
		t.Fatal(err)
	}
	sc := chosen[0]
	sc.processes, sc.job.Goroutines, sc.minRoundLength = processes, goroutines, 0
	sc.traffic.Calls = min(sc.traffic.Calls, 20)
	// If processes queue, use a longer round, since only cycles that end within the round count.
	if sc.job.Patient && processes > 1 {
		sc.minRoundLength = time.Second
	}
	if name == "processes" || name == "dead1" {
		sc.peers = []string{barePeer, distmutexPeer}
	}
	return sc
}

// The harness reports real violations, and only those.
func TestRunnerDetectsTwoHoldersAndAStaleToken(t *testing.T) {
	all, err := openSharedState(filepath.Join(t.TempDir(), "shared"))
	if err != nil {
		t.Skip("not checked: ", err)
	}
	one := cycleRunner{l: fixedTokenLock(7), check: all.of(0)}
	two := cycleRunner{l: fixedTokenLock(7), check: all.of(0)}
	one.enter()
	two.enter()
	if one.violations != 0 || two.violations != 1 || one.staleTokens != 0 || two.staleTokens != 1 {
		t.Errorf("%d and %d violations, %d and %d stale tokens; want 0 and 1 of each", one.violations, two.violations, one.staleTokens, two.staleTokens)
	}
}

// fixedTokenLock is a lock that excludes nobody, and always has the same token.
type fixedTokenLock int64

func (n fixedTokenLock) Lock(context.Context) error { return nil }
func (n fixedTokenLock) Unlock() error              { return nil }
func (n fixedTokenLock) Token() int64               { return int64(n) }

func TestQuantileInterpolates(t *testing.T) {
	v := []float64{4, 1, 3, 2}
	for q, want := range map[float64]float64{0: 1, 0.25: 1.75, 0.5: 2.5, 1: 4} {
		if got := quantile(v, q); got != want {
			t.Errorf("quantile %v of %v is %v, want %v", q, v, got, want)
		}
	}
	if !math.IsNaN(quantile(nil, 0.5)) {
		t.Error("the median of nothing is a number")
	}
}

// A ratio compares two peers' figures from the same round. A round that lacks either figure has no
// ratio.
func TestRatiosAreOfTheSameRound(t *testing.T) {
	of := func(round int, rate float64) roundRecord {
		return roundRecord{Round: round, Values: map[string]float64{"rate": rate}}
	}
	a := results{"one": {
		distmutexPeer: {of(1, 10), of(2, 30), of(3, 99)},
		barePeer:      {of(1, 5), of(2, 10)},
	}}
	if got := a.ratios("one", distmutexPeer, barePeer, "rate"); !slices.Equal(got, []float64{2, 3}) {
		t.Errorf("ratios %v, want 2 and 3", got)
	}
}

// The table must compare distmutex with the fastest other library, in that library's fastest
// configuration.
func TestRatesAreComparedWithTheFastestLibrary(t *testing.T) {
	of := func(rates ...float64) (rounds []roundRecord) {
		for _, rate := range rates {
			rounds = append(rounds, roundRecord{Values: map[string]float64{"rate": rate}})
		}
		return rounds
	}
	a := results{"free": {
		distmutexPeer: of(30, 10, 40), distmutexUnshardedPeer: of(60), barePeer: of(90),
		redsyncPeer: of(10), redsyncPeer + tunedSuffix: of(12), redislockPeer + duplexSuffix: of(50, 20, 15),
	}}
	wantContains(t, redisRateTable(a),
		"| 64 goroutines, free keys | 30 (10–40) | 20 (15–50) | 1.5 | redislock/tuned | 10 (10–10) |",
		"| the same with `Unsharded` | 60 (60–60) | 20 (15–50) | 3.0 |")
}

// The delay proxy must forward all data in order, and never before the delay has passed.
func TestLinkDelaysDataAndKeepsItsOrder(t *testing.T) {
	echo, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer echo.Close()
	go func() {
		if c, err := echo.Accept(); err == nil {
			defer c.Close()
			io.Copy(c, c)
		}
	}()
	h := newFakeTB()
	defer h.finish(&err)
	const delay = 20 * time.Millisecond
	c, err := net.Dial("tcp", h.startLink(onEtcd, echo.Addr().String(), delay).addr)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	c.SetDeadline(time.Now().Add(time.Minute))
	for _, sent := range []string{"short", strings.Repeat("0123456789", 20_000)} {
		began, got := time.Now(), make([]byte, len(sent))
		go io.WriteString(c, sent)
		if _, err := io.ReadFull(c, got); err != nil || string(got) != sent {
			t.Fatalf("%d bytes came back changed, or not at all: %v", len(sent), err)
		}
		if took := time.Since(began); took < delay {
			t.Errorf("a round trip took %v, over a link of %v", took, delay)
		}
	}
}

func TestFiguresAreRounded(t *testing.T) {
	for v, want := range map[float64]string{
		0: "0", 5.27: "5.3", 9.96: "10", 99.6: "100", 351.4: "351", 7244: "7,240", 50379: "50,400", 1099375: "1,100,000", 999.6: "1,000", math.NaN(): "–",
	} {
		if got := formatRounded(v); got != want {
			t.Errorf("%v is shown as %q, want %q", v, got, want)
		}
	}
}
