package contest

import (
	"cmp"
	"context"
	"math"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"
)

// The generated calls must be a Poisson process. If they are, an ideal lock's mean wait matches the
// formula of queueing theory for a constant service time.
func TestArrivalsAreRandomAtTheGivenRate(t *testing.T) {
	const hold, trip = 5 * time.Millisecond, time.Millisecond
	round := traffic{Calls: 50_000, PerSecond: 100, Seed: 1}
	calls := round.arrivals(8, 1)
	if !slices.IsSortedFunc(calls, func(a, b arrival) int { return cmp.Compare(a.at, b.at) }) {
		t.Fatal("the calls are out of order")
	}
	if !slices.Equal(calls, round.arrivals(8, 1)) {
		t.Fatal("two processes would get different calls")
	}
	busy := float64(round.PerSecond) * (hold + trip).Seconds()
	got := sum(idealWaits(calls, hold, trip)) / float64(len(calls))
	want := micros(trip) + micros(hold+trip)*busy/(2*(1-busy))
	if math.Abs(got/want-1) > 0.05 {
		t.Errorf("the mean wait is %.0f µs, want %.0f", got, want)
	}
	round.Seed++
	if slices.Equal(calls, round.arrivals(8, 1)) {
		t.Error("the next round has the same calls")
	}
}

// With many keys, each key is in use for about 2.1 % of the time, so about 2.1 % of the calls must
// find their key held.
func TestCallsForManyKeysSeldomCollide(t *testing.T) {
	sc := manyKeyScenarios[0]
	round := traffic{Calls: 50_000, PerSecond: sc.traffic.PerSecond, Seed: 1}
	waits := idealWaits(round.arrivals(sc.processes, sc.job.Keys), sc.job.Hold, sc.linkDelay)
	collided := slices.DeleteFunc(waits, func(wait float64) bool { return wait == micros(sc.linkDelay) })
	if got := 100 * float64(len(collided)) / float64(round.Calls); math.Abs(got-2.1) > 0.3 {
		t.Errorf("%.1f %% of the calls collide, want 2.1 %%", got)
	}
}

// grantingClient is a fake Client whose locks always succeed at once.
type grantingClient struct{ Client }

func (grantingClient) Mutex(string) Lock { return fixedTokenLock(0) }

func TestGateQueuesOnlyCallsForTheSameKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		g := withLocalQueue(grantingClient{})
		var got []error
		for _, key := range []string{"a", "b", "a"} {
			got = append(got, g.Mutex(key).Lock(ctx))
		}
		if want := []error{nil, nil, context.DeadlineExceeded}; !slices.Equal(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
	})
}

func TestCountRequests(t *testing.T) {
	const (
		ping = "*1\r\n$4\r\nPING\r\n"
		// set has a value that looks like a command.
		set      = "*3\r\n$3\r\nSET\r\n$0\r\n\r\n$8\r\n*1\r\n$0\r\n\r\n"
		sentinel = "*3\r\n$6\r\nCLIENT\r\n$7\r\nSETNAME\r\n$14\r\nsentinel-1-cmd\r\n"
	)
	for stream, want := range map[string]int64{ping + set + ping: 3, ping + set[:20]: 1, sentinel + ping: 0, "\n": 0, "*-1\r\n": 0} {
		var n atomic.Int64
		countRequests(iotest.OneByteReader(strings.NewReader(stream)), &n)
		if n.Load() != want {
			t.Errorf("%q has %d requests, want %d", stream, n.Load(), want)
		}
	}
}

// roundWith returns a round of 100 calls, of which two wait for tail milliseconds, and the others
// for median milliseconds.
func roundWith(median, tail float64) roundRecord {
	waits := append(slices.Repeat([]float64{1000 * median}, 98), 1000*tail, 1000*tail)
	return roundRecord{Waits: waits, Values: map[string]float64{requestsPerLockColumn.key: 3, failedCallsColumn.key: 1}}
}

func TestWaitTablesPoolAllRoundsAndShowEveryPeer(t *testing.T) {
	a := results{usualHoldScenarios[0].name: {
		distmutexPeer:                 {roundWith(6, 20), roundWith(7, 21), roundWith(8, 22), roundWith(9, 30), roundWith(9, 900)},
		redsyncPeer + gatedSuffix:     {roundWith(5, 11), roundWith(5, 17)},
		redsyncPeer + slowRetrySuffix: {roundWith(2, 55)},
		redislockPeer + gatedSuffix:   {roundWith(3, 33)},
		redsyncPeer:                   {roundWith(1, 888)},
		redislockPeer:                 {roundWith(4, 777)},
	}}
	readmeRow := func() string {
		return "| " + strings.Join(a.readmeRow("one key, one server", usualHoldScenarios[0]), " | ") + " |"
	}
	table := a.waitTable(usualHoldScenarios)
	wantContains(t, table,
		"| **distmutex** | 8 (6–9) | 22 (20–900) | 5 | 3.0 |",
		"| redsync/tuned | 5 (5–5) | 11 (11–17) | 2 | 3.0 |",
		"| redsync/relaxed | 2 (2–2) | 55 (55–55) | 1 | 3.0 |",
		"| redislock | 4 (4–4) | 777 (777–777) | 1 | 3.0 |")
	wantContains(t, readmeRow(), "| one key, one server | 8 / 22 | 1 / 888 | 2 / 11 |")
	wantContains(t, plot(a), ">22<", ">11<", ">33<", ">redsync's defaults<", ">888<", "from the best round to the worst")
	if svg := plot(a); strings.Contains(svg, "relaxed") {
		t.Errorf("want no bar for redsync/relaxed:\n%s", svg)
	}

	// Percentiles must be computed over the calls of all rounds together. The median round alone
	// would give a 99th percentile of 1.
	a[usualHoldScenarios[0].name][distmutexPeer] = []roundRecord{roundWith(1, 1), roundWith(1, 1), roundWith(50, 50)}
	wantContains(t, a.waitTable(usualHoldScenarios), "| **distmutex** | 1 (1–50) | 50 (1–50) |")

	a[usualHoldScenarios[0].name][redsyncPeer+slowRetrySuffix] = []roundRecord{{Err: "it hung"}}
	wantContains(t, readmeRow(), "| one key, one server | 1 / 50 | 1 / 888 | failed / failed |")
	a[usualHoldScenarios[0].name][redsyncPeer] = []roundRecord{{Err: "it hung"}}
	if svg := plot(a); strings.Contains(svg, "NaN") || !strings.Contains(svg, ">failed<") {
		t.Errorf("the plot does not show that a lock has failed:\n%s", svg)
	}
}

func TestOnlyABetterTuningOfTheSameLibraryHidesARow(t *testing.T) {
	sc := usualHoldScenarios[0]
	a := results{sc.name: {
		distmutexPeer:                 {roundWith(9, 90)},
		redsyncPeer + gatedSuffix:     {roundWith(1, 10)},
		redsyncPeer + slowRetrySuffix: {roundWith(2, 20)},
		redislockPeer + gatedSuffix:   {roundWith(3, 30)},
		redsyncPeer:                   {roundWith(4, 40)},
	}}
	want := []string{distmutexPeer, redsyncPeer + gatedSuffix, redislockPeer + gatedSuffix, redsyncPeer}
	if got := a.peersWorthARow(sc); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// Every wait time in the README must also appear in doc/performance.md. "make bench" writes both
// files, so a difference means a manual edit.
func TestReadmeWaitTimesMatchPerformancePage(t *testing.T) {
	figuresOf := func(path, section string) (figures []string) {
		_, table, _ := strings.Cut(mustReadFile(t, path), "<!-- "+section+" -->")
		table, _, _ = strings.Cut(table, "<!-- end of "+section+" -->")
		for _, match := range regexp.MustCompile(`[|/] ([0-9.,]+) `).FindAllStringSubmatch(table, -1) {
			figures = append(figures, match[1])
		}
		return figures
	}
	const pagePath = "../../../../../doc/performance.md"
	page := slices.Concat(figuresOf(pagePath, "waits"), figuresOf(pagePath, "many keys"), figuresOf(pagePath, "faulty node"))
	readme := figuresOf("../../../../../README.md", "waits")
	if len(readme) == 0 {
		t.Fatal("the README has no table of waits")
	}
	for _, cell := range readme {
		if !slices.Contains(page, cell) {
			t.Errorf("the page lacks the README's cell %q", cell)
		}
	}
}
