package quiet_test

import (
	"fmt"
	"strings"
	"time"
)

// callBudget limits the spans and requests that one lock call of a program may produce.
type callBudget struct {
	program  program
	spans    float64
	requests requestsByStore
}

// requestsByStore holds the number of requests that a call may send on each store.
type requestsByStore struct{ oneServer, sentinels, cluster, quorum, postgreSQL, etcd float64 }

func (r requestsByStore) on(s storeKind) float64 {
	return map[storeKind]float64{
		oneServer: r.oneServer, sentinels: r.sentinels, cluster: r.cluster, quorumOf3: r.quorum, postgreSQL: r.postgreSQL, etcdMember: r.etcd,
	}[s]
}

// allowance is an upper limit on a count, such as requests or log lines. It grows with the number
// of calls and the elapsed time, so that it does not depend on the machine's speed.
type allowance struct {
	perCall       float64
	perConnection float64 // allowed for each connection that was opened
	perSecond     float64 // allowed for each client
	fixed         float64 // allowed for each client
}

func (r allowance) limit(u usage) int64 {
	return int64(r.perCall*float64(u.calls) + r.perConnection*float64(u.opened) + clientsPerProcess*(r.perSecond*u.took.Seconds()+r.fixed))
}

// budget holds the upper limits on a process's log lines, connections, requests and spans.
type budget struct {
	stderr, slog       allowance // the allowed numbers of log lines
	opened, replaced   allowance // the allowed numbers of connections
	requests           allowance
	spans, failedSpans allowance
}

// usage counts the log lines, connections, requests and spans of a process during one measurement.
type usage struct {
	took         time.Duration
	longestStall time.Duration // the longest time for which the process or the test stood still
	calls        int64

	stderr, slog       []string // the lines written to stderr and to slog
	opened, closed     int64    // the numbers of connections opened and closed
	requests           int64
	spans, failedSpans int64
	lastFailure        string // the name and error of the last failed span
}

func (u usage) String() string {
	return fmt.Sprintf("%d calls in %v: %d lines on stderr and %d in slog, %d connections opened and %d closed, "+
		"%d requests, %d spans of which %d failed; the longest stall took %v",
		u.calls, u.took.Round(time.Millisecond), len(u.stderr), len(u.slog), u.opened, u.closed,
		u.requests, u.spans, u.failedSpans, u.longestStall.Round(time.Millisecond))
}

// exceededLimits describes each count that is over its budget.
func (b budget) exceededLimits(u usage) (found []string) {
	for _, c := range []struct {
		what     string
		got      int64
		budget   allowance
		examples []string
	}{
		{"lines on stderr", int64(len(u.stderr)), b.stderr, u.stderr},
		{"lines in slog", int64(len(u.slog)), b.slog, u.slog},
		{"new connections", u.opened, b.opened, nil},
		{"connections that replace others", min(u.opened, u.closed), b.replaced, nil},
		{"requests", u.requests, b.requests, nil},
		{"spans", u.spans, b.spans, nil},
		{"failed spans", u.failedSpans, b.failedSpans, []string{u.lastFailure}},
	} {
		if limit := c.budget.limit(u); c.got > limit {
			text := fmt.Sprintf("got %d %s, want at most %d", c.got, c.what, limit)
			examples := c.examples[:min(len(c.examples), 3)]
			found = append(found, strings.Join(append([]string{text}, examples...), "\n"))
		}
	}
	return found
}
