package selftest_test

import (
	"context"
	"encoding/json"
	"encoding/xml"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/conformance"
	"github.com/distmutex/distmutex/conformance/internal/report"
	"github.com/distmutex/distmutex/conformance/internal/suite"
	"github.com/distmutex/distmutex/internal/testing/effort"
)

const guestEnv = "DISTMUTEX_CONFORMANCE_GUEST"

// guestHarnesses imitate users' harnesses. Some fail, so TestGuest runs each in a child process.
var guestHarnesses = map[string]suite.Harness{
	"sound":           {New: newMemory},
	"exempt":          {New: newUnfenced, Unfenced: true, NoExpiry: true},
	"hides receipts":  {New: newReceiptDroppingBackend},
	"modest":          {New: newMemory, Unfenced: true},
	"broken":          faultyHarness(ignoresTokenlessRelease),
	"busy":            {New: newMemory, Progress: true},
	"idle":            {New: newSlowGrantBackend, Progress: true},
	"stranger":        {New: newMemory, Progress: true, Peer: func(t testing.TB, _ backend.Backend) backend.Backend { return newMemory(t) }},
	"its own peer":    {New: newMemory, Peer: func(_ testing.TB, b backend.Backend) backend.Backend { return b }},
	"other store":     {New: emptyStore{}.open, Peer: emptyStore{}.peer},
	"times 30":        withScaledTerms(30),
	"times 1000":      withScaledTerms(1000),
	"prolongs":        faultyHarness(refusalRenewsHolder),
	"short renewals":  faultyHarness(renewKeepsFirstTerm),
	"refuses repeats": simHarness(simDefect{refusesRepeat: true}),
	"stalls":          stallingHarness(),
	"bad cleanup":     {New: failingCleanup},
	"cut off":         {New: newMemory},
	"frank":           {New: faultyHarness(neverExpires).New, NoExpiry: true},
	"whole":           fullHarness(),
	"polls":           {New: func(testing.TB) backend.Backend { return newHintOnlyWaiter(300 * time.Millisecond) }},
	"no server":       {New: func(t testing.TB) backend.Backend { t.Fatal("connection refused"); return nil }},
	"skips some":      {New: newSkippingIf(func(id string) bool { return strings.Contains(id, "/tokens/") })},
	"panics":          {New: func(testing.TB) backend.Backend { panic("oops") }},
	"skips all":       {New: newSkippingIf(func(string) bool { return true })},
}

// neverExpires makes leases last until they are released.
func neverExpires(f *faultyBackend) {
	f.rewriteLeases(func(l backend.Lease) backend.Lease {
		if l.Validate() == nil {
			l.TTL = backend.MaxTTL
		}
		return l
	})
	f.rewriteGrants(func(want, got backend.Lease) backend.Lease {
		got.TTL = want.TTL
		return got
	})
}

// refusalRenewsHolder plants a bug: each refused Acquire renews the current holder's lease.
func refusalRenewsHolder(f *faultyBackend) {
	var holders sync.Map
	f.acquire = func(ctx context.Context, want backend.Lease) (backend.Lease, error) {
		got, err := f.Backend.Acquire(ctx, want)
		if err == nil {
			holders.Store(want.Key, got)
		} else if holder, ok := holders.Load(want.Key); ok {
			held := holder.(backend.Lease)
			held.Start = time.Now()
			_ = f.Backend.Renew(ctx, held)
		}
		return got, err
	}
}

// stallingHarness simulates a stalling machine, on which only the keys/… cases get an answer.
func stallingHarness() suite.Harness {
	open := func(t testing.TB) backend.Backend {
		return withAroundHook(memory.New(nil), func(ctx context.Context, c backend.Call) (backend.Reply, error) {
			if !strings.Contains(t.Name(), "/keys/") && ctx.Err() == nil {
				time.Sleep(time.Second)
				return backend.Reply{}, backend.ErrUnavailable
			}
			return c.Next(ctx)
		})
	}
	return withLongStalls(suite.Harness{New: open})
}

func withAroundHook(b backend.Backend, f func(context.Context, backend.Call) (backend.Reply, error)) backend.Backend {
	return backend.NewLayer(backend.Hooks{Around: f})(b)
}

func failingCleanup(t testing.TB) backend.Backend {
	if strings.HasSuffix(t.Name(), "/release/frees") {
		t.Cleanup(func() { t.Error("the client can't be closed") })
	}
	return memory.New(nil)
}

// fullHarness returns a harness with every fault that can happen to a single server.
func fullHarness() suite.Harness {
	h := simHarness(simDefect{})
	h.Server = "a simulated store"
	h.Faults.Minority, h.Faults.NotApplicable = nil, []string{"Minority"}
	return h
}

func newSkippingIf(which func(id string) bool) func(testing.TB) backend.Backend {
	return func(t testing.TB) backend.Backend {
		if which(t.Name()) {
			t.Skip("no server")
		}
		return memory.New(nil)
	}
}

func TestGuest(t *testing.T) {
	name := os.Getenv(guestEnv)
	if name == "" {
		t.Skip("not a test of its own: TestReportReadsLikeACertificate runs it")
	}
	if layer, ok := childProcessLayers[name]; ok {
		conformance.RunLayer(t, layer)
		return
	}
	h, ok := guestHarnesses[name]
	if !ok {
		h = misconfiguredGuest(name)
	}
	h.Around = synctest.Test
	if name == "stopped" {
		h = refusingHarness(1, stopProcess)
		h.Around = nil
	}
	if name == "cut off" {
		suite.RunCutOff(t, h, "term/again")
		return
	}
	suite.Run(t, h)
}

// runSuiteInChild runs the whole suite on the named test harness, in a child process.
func runSuiteInChild(t *testing.T, name string, env ...string) (output string, passed bool) {
	t.Helper()
	return runCasesInChild(t, "", name, env...)
}

// runCasesInChild runs the cases that match run on the named test harness, in a child process.
func runCasesInChild(t *testing.T, run, name string, env ...string) (output string, passed bool) {
	t.Helper()
	cmd := exec.Command(os.Args[0], "-test.run=^TestGuest$"+run, "-test.v")
	cmd.Env = append(append(os.Environ(), guestEnv+"="+name), env...)
	out, err := cmd.CombinedOutput()
	return string(out), err == nil
}

// containsWords reports whether text contains the phrase words, ignoring line wrapping.
func containsWords(text, words string) bool {
	return regexp.MustCompile(strings.ReplaceAll(regexp.QuoteMeta(words), " ", `\s+`)).MatchString(text)
}

func TestReportFitsOneScreen(t *testing.T) {
	effort.Full(t, "the suite's report")
	out, _ := runSuiteInChild(t, "sound")
	page := regexp.MustCompile(`(?s) *conformance of .*seed \d+`).FindString(out)
	if page == "" || strings.Count(page, "\n") >= 40 || regexp.MustCompile(`.{101}`).MatchString(page) {
		t.Errorf("want at most 40 lines of 100 columns\n%s", page)
	}
}

func TestReportReadsLikeACertificate(t *testing.T) {
	effort.Full(t, "the suite's report")
	for name, want := range map[string]struct {
		passed bool
		lines  []string
	}{
		"sound": {passed: true, lines: []string{
			"conformance of *memory.Backend: the contract is kept, ",
			"cases%20checked-green)",
			"IN PART       1 exclusion      18 of 24 cases checked, with only one client",
			"IN PART       8 prompt cancel",
			"NOT CHECKED  11 sick minority",
			"KEPT         13 waking",
			"next step    Use package faultnet", "a late reply that answers the next call",
			"expiry       checked with a TTL of 200ms\n",
			"longest      terms checked up to 24h, parks checked up to 744h",
			" keys held at once, ", " holds of one key, ", " renewals of one lease, ", " reads during writes, the largest token\n",
			" s of watching for a cleaner, ",
			"lost key     Unlock reports it",
			" 0 broken, ",
		}},
		"whole": {passed: true, lines: []string{
			"conformance of *selftest_test.simConn: the contract is kept\n",
			"server       a simulated store",
			"faults       LoseReply, LoseReplyAfter, Hold, Delay, DelayAfter, Slow, Disconnect, Deny, CutOff, Pause, Crash, Forget, MoveClock",
			"lost key     not offered: Unlock and Do return nil",
			"KEPT          5 tokens         Each hold has a larger token",
			"shared leases",
			"can't happen Minority",
			"0 broken, 0 not checked, 63 not applicable; ",
			"[![distmutex contract: kept](https://img.shields.io/badge/distmutex%20contract-kept-brightgreen)](TestGuest.txt)",
		}},
		"polls": {passed: true, lines: []string{
			"KEPT         13 waking",
			"not offered  wake-ups, ",
			"a Waiter that only polls: a Release wakes nobody, and the waiter has the key ",
			"from a Release to a waiter",
		}},
		"no server": {
			passed: false,
			lines:  []string{"connection refused", "nothing was checked", "the harness could not make a client: New or Peer failed"},
		},
		"exempt": {passed: true, lines: []string{
			"the contract is kept, without tokens, without expiry, ",
			"seen to work leases that end by themselves (the harness says NoExpiry)",
		}},
		"modest": {passed: true, lines: []string{"seen to work tokens that rise (the harness says Unfenced)"}},
		"broken": {passed: false, lines: []string{
			"broken rule release/never-granted: A lease that was never granted may be released",
			"part of law 10, no orphans; seed ",
			"history of the key",
			"the contract is BROKEN",
			"BROKEN       10 no orphans",
			"no orphans release/never-granted: A lease",
		}},
		"prolongs":    {passed: false, lines: []string{"the contract is BROKEN", "term/ends: A lease", "leases do not end with their terms"}},
		"stalls":      {passed: true, lines: []string{"INCOMPLETE, ", "cases checked: most cases were skipped", "-orange)", "--- SKIP: TestGuest "}},
		"bad cleanup": {passed: false, lines: []string{"INCOMPLETE, ", "cases checked: a test failed outside", "-orange)", " 0 broken, "}},
		"cut off": {
			passed: false,
			lines:  []string{"INCOMPLETE, 18 of ", "cases checked: go test's -timeout left no time", "incomplete, 18 of ", "-orange)", "a longer -timeout"},
		},
		"frank":      {passed: true, lines: []string{"kept, without expiry, ", " 0 broken, "}},
		"skips some": {passed: false, lines: []string{"skipped by the harness, which claims what it needs: tokens/over-release, tokens/over-expiry"}},
		"skips all":  {passed: true, lines: []string{"nothing was checked: the harness skipped every case", "--- SKIP: TestGuest "}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			out, passed := runSuiteInChild(t, name, "DISTMUTEX_CONFORMANCE_DIR="+dir)
			stored, err := os.ReadFile(filepath.Join(dir, "TestGuest.txt"))
			if err != nil {
				t.Fatal(err)
			}
			out += string(stored)
			if passed != want.passed {
				t.Errorf("passed: %v, want %v", passed, want.passed)
			}
			for _, line := range want.lines {
				if !containsWords(out, line) {
					t.Errorf("it does not say %q", line)
				}
			}
			if t.Failed() {
				t.Log(out)
			}
		})
	}
}

func TestReportIsIncompleteIfOnlyOneCaseRuns(t *testing.T) {
	out, passed := runCasesInChild(t, "/^renew$/^extends$", "sound")
	for _, line := range []string{
		"INCOMPLETE, 1 of ", "NOT CHECKED   2 validity", "1 of 18 cases checked", "NOT CHECKED   1 exclusion", "  1 cases kept, 0 broken, ",
	} {
		if !passed || !containsWords(out, line) {
			t.Errorf("passed: %v; it should say %q\n%s", passed, line, out)
		}
	}
}

func TestOutputEndsWithTheVerdict(t *testing.T) {
	effort.Full(t, "the suite's report")
	out, _ := runSuiteInChild(t, "sound")
	if last := regexp.MustCompile(`--- PASS: TestGuest/the_contract_is_kept.*report_is_above.*\nPASS\n`); !last.MatchString(out) {
		t.Errorf("want the verdict as the last subtest\n%s", out)
	}
	if before, _, _ := strings.Cut(out, "conformance of "); strings.Contains(before, "set Faults.") {
		t.Errorf("a skipped case repeats the report's reason\n%s", out)
	}
}

// With -json, each skipped case must log its own reason, which tools show and testrun groups by.
func TestSkippedCaseGivesItsReasonInJSON(t *testing.T) {
	cmd := exec.Command(os.Args[0], "-test.run=^TestGuest$/^crash$/^holds$", "-test.v=test2json")
	cmd.Env = append(os.Environ(), guestEnv+"=sound")
	if out, err := cmd.CombinedOutput(); err != nil || !strings.Contains(string(out), "not checked: set Faults.Crash") {
		t.Errorf("got the error %v, want the reason\n%s", err, out)
	}
}

func TestBlindSpotTableListsOnlyExistingCases(t *testing.T) {
	for id := range report.OnlyFoundBy {
		if !slices.Contains(suite.IDs(), id) && suite.StoreRules()[id] == "" {
			t.Errorf("there is no case %s", id)
		}
	}
}

func TestLawIsNotKeptIfFlagsLeaveACaseOut(t *testing.T) {
	out, _ := runCasesInChild(t, "/^share$/^(together|own-lease|tokens|.*-reader|writer-.*)$", "sound")
	if !strings.Contains(out, "NOT CHECKED  16 sharing") || !strings.Contains(out, "7 of 12 cases checked") {
		t.Errorf("want law 16 not checked, with 7 of 12 cases\n%s", out)
	}
}

func TestPanicLeavesNoEarlierReport(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "TestGuest.txt")
	if err := os.WriteFile(path, []byte("the contract is kept"), 0o644); err != nil {
		t.Fatal(err)
	}
	runSuiteInChild(t, "panics", "DISTMUTEX_CONFORMANCE_DIR="+dir)
	if text, err := os.ReadFile(path); !strings.Contains(string(text), "INCOMPLETE, nothing was checked: the run has not ended") {
		t.Errorf("got the report %q (error: %v), want that of an unfinished run", text, err)
	}
}

func TestReportAndPicturesAreKept(t *testing.T) {
	dir := t.TempDir()
	runSuiteInChild(t, "broken", "DISTMUTEX_CONFORMANCE_DIR="+dir, "DISTMUTEX_CONFORMANCE_SEED=7")
	picture, err := os.Open(filepath.Join(dir, "TestGuest-release-never-granted.svg"))
	if err != nil {
		t.Fatal(err)
	}
	defer picture.Close()
	var root struct {
		XMLName xml.Name
		Texts   []string `xml:"text"`
	}
	if err := xml.NewDecoder(picture).Decode(&root); err != nil || root.XMLName.Local != "svg" ||
		!strings.HasPrefix(root.Texts[0], "release/never-granted: A lease that was never granted") {
		t.Errorf("the picture: %v, %+v", err, root)
	}
	text, err := os.ReadFile(filepath.Join(dir, "TestGuest.json"))
	if err != nil {
		t.Fatal(err)
	}
	var r struct {
		Backend string
		Seed    uint64
		Held    int
		Broken  int
		Laws    []struct {
			Law    int
			Result string
			Cases  []struct{ ID, Rule, Result string }
		}
	}
	if err := json.Unmarshal(text, &r); err != nil {
		t.Fatal(err)
	}
	cases := 0
	for _, l := range r.Laws {
		cases += len(l.Cases)
	}
	if r.Backend != "*selftest_test.faultyBackend" || r.Seed != 7 || r.Held == 0 || r.Broken == 0 || len(r.Laws) != 19 || cases != len(suite.IDs()) {
		t.Errorf("got %s", text)
	}
	if l := r.Laws[9]; l.Law != 10 || l.Result != "broken" {
		t.Errorf("law 10: got %+v", l)
	}
}

func TestReportSaysWhetherTwoClientsWereChecked(t *testing.T) {
	const one = "Set Harness.Peer to a second client"
	for name, want := range map[string]bool{"sound": true, "its own peer": true, "whole": false} {
		if out, passed := runCasesInChild(t, "/^exclusion$/^one-holder$", name); !passed || strings.Contains(out, one) != want {
			t.Errorf("%s passed: %v; it should ask for a peer: %v\n%s", name, passed, want, out)
		}
	}
}

func TestReportBeginsWithTheClearestFailure(t *testing.T) {
	for name, c := range map[string]struct{ run, earlier, want string }{
		"short renewals":  {"/^(term|renew)$/^(default|longer)$", "term/default", "renew/longer"},
		"refuses repeats": {"/^(history|lost)$/^(orders|lossy|long|acquire)$", "history/", "lost/acquire"},
	} {
		out, _ := runCasesInChild(t, c.run, name)
		if !strings.Contains(out, "broken rule "+c.earlier) || !containsWords(out, "begin with "+c.want) {
			t.Errorf("%s: want %s to fail, and the report to begin with %s\n%s", name, c.earlier, c.want, out)
		}
	}
}

func TestPrintedReportShowsWhatFaultsLeftOpen(t *testing.T) {
	for guest, words := range map[string]string{
		"whole":               "can't happen Minority",
		"sound":               "NotApplicable only if it can't happen",
		"monotonic":           "Leases did not follow the clock",
		"monotonic and late":  "Leases did not follow the clock",
		"monotonic and brief": "Leases did not follow the clock",
	} {
		if out, passed := runCasesInChild(t, "/^(term|clock)$", guest); !passed || !containsWords(out, words) {
			t.Errorf("%s passed: %v; it should say %q\n%s", guest, passed, words, out)
		}
	}
}
