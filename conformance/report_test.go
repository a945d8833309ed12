package conformance_test

import (
	"encoding/json"
	"encoding/xml"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/memory"
	"github.com/distmutex/distmutex/conformance"
	"github.com/distmutex/distmutex/internal/effort"
)

const guestEnv = "DISTMUTEX_CONFORMANCE_GUEST"

// guests are harnesses of others, some of which fail: TestGuest runs one in a
// process of its own.
var guests = map[string]conformance.Harness{
	"sound":      {New: newMemory},
	"exempt":     {New: newUnfenced, Unfenced: true, NoExpiry: true},
	"modest":     {New: newMemory, Unfenced: true},
	"broken":     harness(skipUnknown),
	"endless":    harness(endless),
	"frank":      {New: harness(endless).New, NoExpiry: true},
	"whole":      whole(),
	"polls":      {New: func(testing.TB) backend.Backend { return hinting(300 * time.Millisecond) }},
	"no server":  {New: func(t testing.TB) backend.Backend { t.Fatal("connection refused"); return nil }},
	"skips some": {New: skipping(func(id string) bool { return strings.Contains(id, "/tokens/") })},
	"skips all":  {New: skipping(func(string) bool { return true })},
}

// endless has leases that end by Release alone.
func endless(f *faulty) {
	f.all(func(l backend.Lease) backend.Lease {
		if l.Validate() == nil {
			l.TTL = backend.MaxTTL
		}
		return l
	})
	f.answered(func(want, got backend.Lease) backend.Lease {
		got.TTL = want.TTL
		return got
	})
}

// whole is the harness of one server, to which all can happen that can happen to one.
func whole() conformance.Harness {
	h := simulated(defect{})
	h.Server = "a simulated store"
	h.Faults.Minority, h.Faults.NotApplicable = nil, []string{"Minority"}
	return h
}

func skipping(which func(id string) bool) func(testing.TB) backend.Backend {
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
	h := guests[name]
	h.Around = synctest.Test
	if name == "stopped" {
		h = refusing(1, stopProcess)
		h.Around = nil
	}
	conformance.Run(t, h)
}

// guest runs a guest as its author would.
func guest(t *testing.T, name string, env ...string) (output string, passed bool) {
	t.Helper()
	return guestCases(t, "", name, env...)
}

// guestCases runs some of its cases.
func guestCases(t *testing.T, run, name string, env ...string) (output string, passed bool) {
	t.Helper()
	cmd := exec.Command(os.Args[0], "-test.run=^TestGuest$"+run, "-test.v")
	cmd.Env = append(append(os.Environ(), guestEnv+"="+name), env...)
	out, err := cmd.CombinedOutput()
	return string(out), err == nil
}

func TestReportReadsLikeACertificate(t *testing.T) {
	effort.Full(t, "the suite's report")
	for name, want := range map[string]struct {
		passed bool
		lines  []string
	}{
		"sound": {true, []string{
			"conformance of *memory.Backend: the contract is kept, as far as it was checked",
			"HELD IN PART     1 exclusion        No two holds of one key overlap",
			"not checked in 4 of 18 cases: no Faults.Slow; no Faults.Crash; no Faults.MoveClock",
			"HELD            13 waking",
			"ELSEWHERE        6 loss in time",
			"package mutex keeps it, over any backend",
			" 0 broken, ",
		}},
		"whole": {true, []string{
			"conformance of *conformance_test.conn: the contract is kept\n",
			"server      a simulated store",
			"faults      LoseReply, LoseReplyAfter, Hold, Delay, DelayAfter, Slow, Disconnect, CutOff, Pause, Crash, Forget, MoveClock",
			"NOT APPLICABLE  11 sick minority",
			"Faults.Minority can't happen to the backend",
			"0 broken, 0 not checked, 57 not applicable; ",
			"[![distmutex contract: kept](https://img.shields.io/badge/distmutex%20contract-kept-brightgreen)](TestGuest.txt)",
		}},
		"polls": {true, []string{
			"HELD IN PART    13 waking",
			"a Waiter that only polls: a Release wakes nobody, and the waiter has the key ",
			"from a Release to a waiter",
		}},
		"no server": {false, []string{"connection refused", "nothing was checked", "the harness could not make a client: New or Peer failed"}},
		"exempt": {true, []string{
			"the contract is kept, without tokens, as far as it was checked",
			"NOT APPLICABLE   5 tokens",
			"HELD IN PART     2 validity",
			"the harness says that the backend has NoExpiry",
			"not claimed, and seen to work: leases that end by themselves (the harness says NoExpiry)",
		}},
		"modest": {true, []string{"not claimed, and seen to work: tokens that rise (the harness says Unfenced)"}},
		"broken": {false, []string{
			"broken rule release/never-granted: A lease that was never granted may be released",
			"part of law 10, no orphans; seed ",
			"client A   acquire for 20s",
			"the contract is BROKEN",
			"BROKEN          10 no orphans",
			"    release/never-granted: A lease",
		}},
		"endless":    {false, []string{"term/ends: A lease", "leases do not end with their terms; no Faults.Crash"}},
		"frank":      {true, []string{"the harness says that the backend has NoExpiry", " 0 broken, "}},
		"skips some": {false, []string{"skipped by the harness, which claims what it needs: tokens/over-release, tokens/over-expiry"}},
		"skips all":  {true, []string{"nothing was checked: the harness skipped every case", "--- SKIP: TestGuest "}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			out, passed := guest(t, name)
			if passed != want.passed {
				t.Errorf("passed: %v, want %v", passed, want.passed)
			}
			for _, line := range want.lines {
				if !strings.Contains(out, line) {
					t.Errorf("it does not say %q", line)
				}
			}
			if t.Failed() {
				t.Log(out)
			}
		})
	}
}

func TestReportOfOneCaseVouchesForNoLaw(t *testing.T) {
	out, passed := guestCases(t, "/^renew$/^extends$", "sound")
	for _, line := range []string{
		"HELD IN PART     2 validity", "not checked in 11 of 12 cases: not run", "NOT CHECKED      1 exclusion", "  1 cases held, 0 broken, 0 not checked, ",
	} {
		if !passed || !strings.Contains(out, line) {
			t.Errorf("passed: %v; it should say %q\n%s", passed, line, out)
		}
	}
}

func TestReportAndPicturesAreKept(t *testing.T) {
	dir := t.TempDir()
	guest(t, "broken", "DISTMUTEX_CONFORMANCE_DIR="+dir, "DISTMUTEX_CONFORMANCE_SEED=7")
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
	if r.Backend != "*conformance_test.faulty" || r.Seed != 7 || r.Held == 0 || r.Broken == 0 || len(r.Laws) != 16 || cases != len(conformance.IDs()) {
		t.Errorf("got %s", text)
	}
	if l := r.Laws[9]; l.Law != 10 || l.Result != "broken" {
		t.Errorf("law 10: got %+v", l)
	}
}
