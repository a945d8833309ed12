package interrupt

import (
	"flag"
	"fmt"
	"regexp"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
	"testing/cryptotest"
	"testing/synctest"

	"github.com/distmutex/distmutex/internal/testing/effort"
)

var allScenarios = flag.Bool("all", false, "inject faults in all scenarios, which takes minutes under -race")

// defaultScenarios are the scenarios into which "make long" injects faults if the flag -all is not
// set. At lower levels of effort, only the first entry gets faults. Every other scenario still runs
// once without a fault.
var defaultScenarios = []scenario{
	{nodes: 1, contention: otherProcessContends, minHold: true, park: true},
	{nodes: 1, contention: noContender, park: true},
	{nodes: 1, contention: otherGoroutineContends, minHold: true},
	{nodes: 3, contention: otherProcessContends, minHold: true, park: true},
	{nodes: 1, contention: otherProcessContends, minHold: true, park: true, batch: true},
	{nodes: 1, contention: noContender, park: true, batch: true},
	{nodes: 3, contention: noContender, park: true, batch: true},
}

// getsFaults reports whether TestInterrupt injects faults into this test case and scenario. That
// depends on the flag -all and on the level of effort.
func getsFaults(row row, sc scenario) bool {
	chosen := defaultScenarios
	if !effort.IsLong() {
		chosen = defaultScenarios[:1]
	}
	return *allScenarios || slices.ContainsFunc(chosen, func(c scenario) bool {
		if row.noHold {
			c.minHold, c.park = false, true
		}
		return c == sc
	})
}

func TestInterrupt(t *testing.T) {
	// Collect garbage less often. The heap is small, and by default collecting it takes a quarter
	// of the run time.
	previous := debug.SetGCPercent(800)
	t.Cleanup(func() { debug.SetGCPercent(previous) })
	for _, row := range slices.Concat(rows, readerRows, maxWaitRows) {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			for _, sc := range scenariosFor(row) {
				t.Run(sc.String(), func(t *testing.T) { interruptEachStep(t, row, sc) })
			}
		})
	}
}

// scenariosFor returns the scenarios in which to run a test case. It omits settings that can't
// affect the case.
func scenariosFor(row row) (list []scenario) {
	for _, nodes := range []int{1, 3} {
		for _, c := range []contention{noContender, otherProcessContends, otherGoroutineContends} {
			list = append(list, scenario{nodes: nodes, contention: c, park: true})
			if row.usesPark {
				list = append(list, scenario{nodes: nodes, contention: c})
			}
			if !row.noHold {
				list = append(list, scenario{nodes: nodes, contention: c, minHold: true, park: true}, scenario{nodes: nodes, contention: c, minHold: true})
			}
		}
		if row.waitsWhileHolding {
			list = append(list, scenario{nodes: nodes, contention: contenderHangs, park: true})
		}
	}
	if row.usesBatches {
		for _, sc := range slices.Clone(list) {
			if sc.batch = true; sc.park {
				list = append(list, sc)
			}
		}
	}
	// For a large semaphore, keep only a few scenarios. The omitted scenarios would take a step for
	// each slot, and test nothing new.
	if len(row.lock.keys) == largeSemaphoreSize {
		list = slices.DeleteFunc(list, func(sc scenario) bool {
			return !sc.batch || sc.contention != noContender && (sc.contention != otherProcessContends || sc.nodes > 1)
		})
	}
	return list
}

// interruptEachStep runs a row without a fault to learn its steps, and then once for each step and
// each fault that applies to it. It stops after the first step that fails.
func interruptEachStep(t *testing.T, row row, sc scenario) {
	undisturbed := &run{row: row, sc: sc}
	if executeAndReport(t, undisturbed); t.Failed() || !getsFaults(row, sc) {
		return
	}
	for _, s := range append(undisturbed.steps, findPauses(undisturbed.steps, undisturbed.programDuration)...) {
		ok := t.Run(s.String(), func(t *testing.T) {
			for _, f := range stepFaults {
				if f.applies(s) {
					t.Run(f.name, func(t *testing.T) { runWithFault(t, row, sc, s, f) })
				}
			}
		})
		if !ok {
			return
		}
	}
}

// runWithFault runs a row, and injects the fault f at step s. If s does not occur, it repeats the
// run a few times, since random pauses and the order of goroutines vary the steps a little.
func runWithFault(t *testing.T, row row, sc scenario, s step, f fault) {
	const attempts = 5
	for range attempts {
		r := &run{row: row, sc: sc, target: s, fault: f}
		if executeAndReport(t, r); t.Failed() || r.wasInjected() {
			return
		}
	}
	t.Skipf("step %v did not occur again in %d runs", s, attempts)
}

// executeAndReport executes r, and reports its problems.
func executeAndReport(t *testing.T, r *run) {
	if inBubble(t, r); len(r.problems) > 0 {
		t.Errorf("%s\nto repeat it: go test ./test/faults/interrupt -all -run '%s'", r.report(), runPatternFor(t.Name()))
	}
}

// runPatternFor returns the value of -run that selects one test.
func runPatternFor(name string) string {
	return "^" + strings.ReplaceAll(regexp.QuoteMeta(name), "/", "$/^") + "$"
}

// inBubble executes r in virtual time.
func inBubble(t *testing.T, r *run) {
	defer func() {
		if p := recover(); p != nil { // synctest panics if goroutines outlive the bubble
			r.problems = append(r.problems, fmt.Sprintf("%v\n%s", p, stacksOf(r.bubble)))
		}
	}()
	synctest.Test(t, func(t *testing.T) {
		if r.wire != nil {
			// Most jitter is derived from the leases' random Owner strings, so a fixed seed makes
			// runs similar.
			cryptotest.SetGlobalRandom(t, 1)
		}
		r.bubble = currentBubble()
		r.execute()
	})
}

// currentBubble returns the text that identifies this goroutine's synctest bubble in stack traces.
func currentBubble() string {
	buf := make([]byte, 100)
	header, _, _ := strings.Cut(string(buf[:runtime.Stack(buf, false)]), "\n")
	_, bubble, _ := strings.Cut(header, ", ")
	return bubble
}

// stacksOf returns the stacks of the goroutines in a bubble.
func stacksOf(bubble string) string {
	buf := make([]byte, 1<<22)
	var stacks []string
	for stack := range strings.SplitSeq(string(buf[:runtime.Stack(buf, true)]), "\n\n") {
		if strings.Contains(stack, bubble) {
			stacks = append(stacks, stack)
		}
	}
	return strings.Join(stacks, "\n\n")
}
