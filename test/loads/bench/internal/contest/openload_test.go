package contest

import (
	"cmp"
	"math"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/iotest"
	"time"
)

// At any pace, the ideal lock has the mean wait that queueing theory gives for random arrivals and a
// constant time of service.
func TestArrivalsKeepTheLockAsBusyAsAsked(t *testing.T) {
	const busy = 0.6
	for _, p := range []pace{{time.Millisecond, 500 * time.Microsecond}, {10 * time.Millisecond, 2 * time.Millisecond}} {
		calls := arrivals(50_000, 8, busy, p)
		if !slices.IsSortedFunc(calls, func(a, b arrival) int { return cmp.Compare(a.at, b.at) }) {
			t.Fatal("the calls are out of order")
		}
		if !slices.Equal(calls, arrivals(len(calls), 8, busy, p)) {
			t.Fatal("two processes would get different calls")
		}
		got := sum(idealWaits(calls, p)) / float64(len(calls))
		want := micros(p.Trip) + micros(p.Hold+p.Trip)*busy/(2*(1-busy))
		if math.Abs(got/want-1) > 0.05 {
			t.Errorf("at the pace %v the mean wait is %.0f µs, want %.0f", p, got, want)
		}
	}
}

func TestCountRequests(t *testing.T) {
	const (
		ping     = "*1\r\n$4\r\nPING\r\n"
		set      = "*3\r\n$3\r\nSET\r\n$0\r\n\r\n$8\r\n*1\r\n$0\r\n\r\n" // its value looks like a command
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

// withTails returns rounds with these 99th percentiles, in ms. One call of the first round has failed.
func withTails(tails ...float64) (rounds []record) {
	for _, tail := range tails {
		values := map[string]float64{waitMedian.key: 2000, waitTail.key: 1000 * tail, requestsEach.key: 3}
		rounds = append(rounds, record{Values: values})
	}
	rounds[0].Values[failedCalls.key] = 1
	return rounds
}

func TestOnlyWaitsThatRepeatArePublished(t *testing.T) {
	a := results{"open": {
		ours:                  withTails(20, 21, 22, 23, 900), // one round may be disturbed
		redsyncPeer + gated:   withTails(11, 11, 17, 17, 17),
		redsyncPeer + relaxed: withTails(55, 55, 55, 55, 55), // repeats, but is not the best tuning
		redislockPeer + gated: withTails(33, 33, 33, 33),     // too few
		rueidisPeer + gated:   withTails(44, 44, 44, 44, 44),
	}}
	wantParts(t, waitsOfAll(a),
		"| **distmutex** | 2 | 22 | 1 | 3.0 |",
		"| redsync/tuned | – | does not repeat | – | – |",
		"| redislock/tuned | – | does not repeat | – | – |",
		"| rueidislock/tuned | 2 | 44 | 1 | 3.0 |")
	if table := waitsOfAll(a); strings.Contains(table, "55") {
		t.Errorf("the table has the worse tuning of a library:\n%s", table)
	}
	if svg := plot(a); strings.Count(svg, unsteadyCell) != 2 || strings.Contains(svg, ">17") {
		t.Errorf("the plot shows waits that don't repeat:\n%s", svg)
	}
	if brief := waitsInBrief(a); !strings.Contains(brief, "redsync/tuned") || strings.Contains(brief, "rueidislock") {
		t.Errorf("the README's table does not name the library with the shortest waits:\n%s", brief)
	}
}

// make bench writes both files, so a figure that differs was changed by hand.
func TestReadmeHasTheWaitsOfThePage(t *testing.T) {
	page := contents(t, "../../../../../doc/performance.md")
	_, table, _ := strings.Cut(contents(t, "../../../../../README.md"), "<!-- waits -->")
	table, _, found := strings.Cut(table, "<!-- end of waits -->")
	if !found || !strings.Contains(table, ours) {
		t.Fatal("the README has no table of waits")
	}
	for row := range strings.Lines(table) {
		wantParts(t, page, row)
	}
}
