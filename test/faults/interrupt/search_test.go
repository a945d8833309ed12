package interrupt

import (
	"bytes"
	"encoding/json"
	"flag"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"os/exec"
	"runtime/debug"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9/logging"

	"github.com/distmutex/distmutex/internal/testing/effort"
)

var (
	maxFaults   = flag.Int("faults", 0, "the search puts up to so many faults into one run")
	sampleOneIn = flag.Int("sample", 1, "the search adds a further fault only to one in so many runs")
	replayPlan  = flag.String("plan", "", "the search makes only the run with these faults, and prints it")
	isWorker    = flag.Bool("worker", false, "the search runs in this process, and prints its results for another")
)

// searchRows are the programs that TestSearch runs: TestInterrupt's without MaxWait, and those that
// need real clients or return errors that TestInterrupt can't check.
var searchRows = slices.Concat(rows, readerRows, sequenceRows, adapterRows)

// TestSearch runs each test program (row) on stores with real clients, and delays, duplicates or
// drops each request in turn. Every run must pass the checks that the package comment lists. A
// subtest is named store/row/scenario.
func TestSearch(t *testing.T) {
	effort.Full(t, "the search for late and repeated requests")
	if *maxFaults < 0 || *maxFaults > 2 || *sampleOneIn < 1 {
		t.Fatal("-faults must be 0, 1 or 2, and -sample at least 1")
	}
	silenceLogs(t)
	previous := debug.SetGCPercent(800)
	t.Cleanup(func() { debug.SetGCPercent(previous) })

	var all searchSummary
	t.Cleanup(func() { all.check(t) })
	for _, s := range stores {
		for _, row := range searchRows {
			if !s.runsRow(row) {
				continue
			}
			for _, sc := range scenariosOnWire(s, row) {
				all.totalCells++
				t.Run(cellName(row, sc), func(t *testing.T) { searchCell(t, row, sc, &all) })
			}
		}
	}
}

func cellName(row row, sc scenario) string {
	name := fmt.Sprintf("%s/%s/%s", sc.store.name, row.name, sc.contention)
	if sc.minHold {
		name += ",minhold"
	}
	return name
}

// silenceLogs stops what go-redis and our layers would log about each fault.
func silenceLogs(t *testing.T) {
	logging.Disable()
	previous := slog.Default()
	slog.SetDefault(slog.New(slog.DiscardHandler))
	t.Cleanup(func() { slog.SetDefault(previous) })
}

// scenariosOnWire returns the scenarios in which TestSearch runs a test program on store s.
func scenariosOnWire(s *store, row row) []scenario {
	with := func(c contention) scenario { return scenario{store: s, contention: c, park: !s.plain} }
	switch {
	case row.contentions != nil:
		var list []scenario
		for _, c := range row.contentions {
			list = append(list, with(c))
		}
		return list
	case row.prepare != nil: // the row's set-up has already acquired the lock
		return []scenario{with(otherProcessContends)}
	case row.name == "TryHold":
		kept := with(aheadInRace)
		kept.minHold = true
		return []scenario{with(aheadInRace), with(behindInRace), kept}
	}
	return []scenario{with(aheadInRace), with(behindInRace)}
}

// searchCell tries all fault plans for one test program in one scenario, and reports the failures.
// A search with faults runs in a child process, because each run seeds the process-wide random
// source. Several such children run in parallel.
func searchCell(t *testing.T, row row, sc scenario, all *searchSummary) {
	if *replayPlan != "" {
		p, err := parsePlan(*replayPlan)
		if err != nil {
			t.Fatal(err)
		}
		r := runPlan(t, row, sc, p)
		if t.Log(r.report()); len(r.problems) > 0 {
			t.Fail()
		}
		return
	}
	var found cellResult
	if *isWorker || *maxFaults == 0 {
		found = search(t, row, sc)
	} else {
		t.Parallel()
		found = searchInChild(t, must(os.Executable()), t.Name(), *maxFaults)
	}
	if *isWorker {
		fmt.Printf("%s%s\n", resultPrefix, must(json.Marshal(found)))
		return
	}
	t.Logf("%d runs in %v, accepted: %v", found.Runs, found.CPU, found.Accepted)
	all.add(found)
	for _, f := range found.Failures {
		t.Errorf("%s\nto repeat it: go test ./test/faults/interrupt -v -run '%s' -plan '%s'", f.Report, runPatternFor(t.Name()), f.Plan)
	}
}

// A cellResult is what the search has found in one cell: one row in one scenario.
type cellResult struct {
	Runs     [3]int         // indexed by the number of faults in the run
	Accepted map[string]int // the number of runs for each name in acceptedGaps
	Failures []failure
	CPU      time.Duration // the CPU time of the child process
}

type failure struct {
	Plan     string
	Problems []string
	Report   string
}

// maxFailures limits how many failures a cell reports, since further failures mostly repeat the
// first. The limit applies separately to failed checks and to long gaps. Long gaps don't stop the
// search, since it might still find a worse failure.
const maxFailures = 3

// resultPrefix begins the line with a child's result.
const resultPrefix = "result "

// searchInChild runs one subtest of TestSearch in a child process, on one core, and returns its
// result.
func searchInChild(t *testing.T, binary, test string, faults int) (found cellResult) {
	cmd := exec.CommandContext(t.Context(), binary, "-test.run="+runPatternFor(test), "-worker", fmt.Sprint("-faults=", faults), fmt.Sprint("-sample=", *sampleOneIn))
	cmd.Env = append(os.Environ(), "GOMAXPROCS=1")
	out, err := cmd.CombinedOutput()
	for line := range bytes.Lines(out) {
		if text, ok := bytes.CutPrefix(line, []byte(resultPrefix)); ok && err == nil {
			must(0, json.Unmarshal(text, &found))
			found.CPU = cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
			return found
		}
	}
	t.Fatalf("the search of %s has no result: %v\n%s", test, err, out[:min(len(out), 4000)])
	return found
}

// runPlan runs a test program once with the faults of plan p, and returns the finished run.
func runPlan(t *testing.T, row row, sc scenario, p plan) *run {
	r := &run{row: row, sc: sc}
	r.wire = &wire{r: r, plan: p}
	inBubble(t, r)
	return r
}

// A searcher explores all fault plans for one test program and scenario, depth first. Each run
// records its choices, the points at which a fault could change it, and later runs branch off
// there.
type searcher struct {
	t               *testing.T
	row             row
	sc              scenario
	failedRuns      int // runs that have failed a check
	runsWithLongGap int // runs with a gap that acceptedGaps does not cover
	cellResult
}

func search(t *testing.T, row row, sc scenario) cellResult {
	s := searcher{t: t, row: row, sc: sc, cellResult: cellResult{Accepted: map[string]int{}}}
	s.visit(nil, 0)
	return s.cellResult
}

// visit runs plan p. It then visits all plans that branch off from that run, skipping the run's
// choices before the index from.
func (s *searcher) visit(p plan, from int) {
	if s.failedRuns >= maxFailures {
		return
	}
	r := runPlan(s.t, s.row, s.sc, p)
	s.Runs[len(p)]++
	addsFault := s.judge(r) && len(p) < *maxFaults
	if addsFault && len(p) > 0 {
		addsFault = rand.N(*sampleOneIn) == 0
	}
	choices := r.wire.choices
	for i, c := range choices {
		switch {
		case i < from:
		case c.arrives:
			later := slices.Clone(p)
			later[p.index(c.request)].minOvertakers = c.overtakers + 1
			s.visit(later, i)
		case addsFault && followsLastFault(p, choices[:i+1]):
			for _, m := range mishapsAfter(p) {
				if m != abandonedRequest || c.duringCall != "" {
					s.visit(append(slices.Clone(p), wireFault{request: c.request, mishap: m}), i+1)
				}
			}
		}
	}
}

// mishapsAfter returns the faults that the search may add to plan p. As a second fault it tries
// only two kinds of late request, which halves the number of fault pairs to search.
func mishapsAfter(p plan) []mishap {
	if len(p) > 0 {
		return []mishap{brokenConnection, silentTimeout}
	}
	return mishaps
}

// followsLastFault reports whether the last request in choices was sent directly after the request
// of p's last fault, either among all requests or among those to the same server. The search
// injects a second fault only into such a request. followsLastFault returns true if p is empty.
func followsLastFault(p plan, choices []choice) bool {
	if len(p) == 0 {
		return true
	}
	last := p[len(p)-1].request
	sent := slices.DeleteFunc(slices.Clone(choices), func(c choice) bool { return c.arrives })
	isNext := len(sent) > 1 && sent[len(sent)-2].request == last
	return isNext || sent[len(sent)-1].request == requestID{last.server, last.n + 1}
}

// judge records a run's failed checks and long gaps, and reports whether the run was free of both.
func (s *searcher) judge(r *run) (clean bool) {
	var count *int
	switch name, excused := acceptedGapFor(r); {
	case len(r.problems) > 0:
		count = &s.failedRuns
	case r.longestGap == 0:
		return true
	case excused:
		s.Accepted[name]++
		return false
	default:
		r.problems = append(r.problems, "a key stayed taken although nobody used it: mend that, or give the reason in accepted_test.go")
		count = &s.runsWithLongGap
	}
	if *count++; *count <= maxFailures {
		s.Failures = append(s.Failures, failure{r.wire.plan.String(), r.problems, r.report()})
	}
	return false
}

// searchSummary adds up the results of all cells.
type searchSummary struct {
	totalCells int

	mu       sync.Mutex
	searched int
	runs     [3]int
	cpu      time.Duration
	accepted map[string]int
}

func (s *searchSummary) add(found cellResult) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.accepted == nil {
		s.accepted = map[string]int{}
	}
	s.searched++
	s.cpu += found.CPU
	for i, n := range found.Runs {
		s.runs[i] += n
	}
	for name, n := range found.Accepted {
		s.accepted[name] += n
	}
}

// check prints the totals. After an exhaustive search with two faults per run, it fails the test
// for each entry of acceptedGaps that never occurred.
func (s *searchSummary) check(t *testing.T) {
	if *isWorker || *maxFaults == 0 {
		return
	}
	fmt.Printf("%d of %d cells: %d runs with one fault and %d with two, in %v of CPU time\n",
		s.searched, s.totalCells, s.runs[1], s.runs[2], s.cpu.Round(time.Second))
	complete := s.searched == s.totalCells && *maxFaults == 2 && *sampleOneIn == 1 && !t.Failed()
	for _, a := range acceptedGaps {
		fmt.Printf("%7d accepted: %s\n", s.accepted[a.name], a.name)
		if complete && s.accepted[a.name] == 0 {
			t.Errorf("%q no longer occurs: remove it from accepted_test.go, and from the manual", a.name)
		}
	}
}
