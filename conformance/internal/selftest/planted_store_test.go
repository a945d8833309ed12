package selftest_test

import (
	"context"
	"os"
	"os/exec"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/cas"
	"github.com/distmutex/distmutex/conformance/internal/suite"
	"github.com/distmutex/distmutex/internal/testing/effort"
)

// storeMistakes are the mistakes that each case must find.
var storeMistakes = map[string][]casMistake{
	"store/absent":        {"fails without a record"},
	"store/newest":        {"has a cache", "returns the old version"},
	"store/create":        {"overwrites on creation", "returns the database's error for a duplicate"},
	"store/replace":       {"replaces any version"},
	"store/self-test":     {"has a Check that fails"},
	"store/atomic":        {"compares before it writes"},
	"store/versions":      {"counts versions from one", "reads the version after the write", "reads the version after a creation"},
	"store/outlives":      {"has ephemeral records"},
	"store/keys":          {"ignores the case of keys", "cuts keys", "takes keys for UTF-8"},
	"store/busy-get":      {"empties a record before it writes", "writes the version before the data", "writes before it compares", "rewrites one file of all keys", "shares the answer of a Get"},
	"store/busy-scan":     {"empties a record before it writes", "writes the version before the data"},
	"store/many-writes":   {"has 4096 versions"},
	"store/records":       {"cuts records", "has three bytes for a character"},
	"store/foreign":       {"takes its own holders for foreign"},
	"store/clock-bounds":  {"forgets the tick of its clock", "forgets Latest", "has a clock only with a record"},
	"store/clock-source":  {"reads the client's clock first", "reads the client's clock last", "reads the client's clock twice"},
	"store/clock-moves":   {"reads the client's clock last"},
	"store/entry-writes":  {"SwapEntry creates nothing", "SwapEntry writes Earliest", "SwapEntry writes Latest"},
	"store/entry-refuses": {"SwapEntry ignores the version", "SwapEntry ignores the data", "SwapEntry ignores Earliest", "SwapEntry ignores Latest"},
	"store/context": {"Get ignores its context", "Swap ignores its context", "Scan ignores its context", "Page ignores its context",
		"Delete ignores its context", "DeleteBatch ignores its context", "SwapEntry ignores its context"},
	"store/unavailable": {"Get marks no error", "Swap marks no error", "Scan marks no error", "Page marks no error",
		"Delete marks no error", "DeleteBatch marks no error", "SwapEntry marks no error"},
	"store/cancel":         {"Get watches only its deadline", "Swap watches only its deadline", "Page watches only its deadline"},
	"store/own-reply":      {"reuses a connection"},
	"store/watch-wakes":    {"Watch wakes nobody", "Watch always fails"},
	"store/watch-context":  {"Watch ignores its context"},
	"store/delete":         {"Delete removes nothing", "DeleteBatch removes nothing", "Delete fails without a record", "creates on replacement"},
	"store/delete-version": {"Delete ignores the version", "DeleteBatch ignores the version", "Delete reports no conflict"},
	"store/delete-atomic":  {"Delete compares before it removes", "DeleteBatch compares before it removes"},
	"store/delete-batch":   {"takes only 1000 keys", "counts missing records"},
	"store/scan-prefix": {"Scan takes the prefix for a pattern", "Page takes the prefix for a pattern",
		"Scan ends the range with 0xff", "Page ends the range with 0xff"},
	"store/scan-entries":   {"Scan has no clock", "Page has no clock", "Scan has no version", "Page has no version"},
	"store/scan-serial":    {"Scan visits in parallel"},
	"store/scan-stops":     {"Scan goes on after an error", "Scan hides the error of visit"},
	"store/scan-reentrant": {"holds its connection during Scan", "holds a mutex during Scan"},
	"store/scan-limit":     {"Scan has no time limit"},
	"store/model":          {"has one buffer for each key", "keeps the end of a longer record", "caches its own writes"},
	"store/page-owned":     {"Page filters too much"},
	"store/scan-all":       {"Scan reads one page", "Page counts an offset", "Page has cursors of one client", "Page has long cursors"},
}

// recordRun runs a case in its own synctest bubble, and returns the recorded result.
func recordRun(t *testing.T, run func(testing.TB)) *recorder {
	r := new(recorder)
	synctest.Test(t, func(t *testing.T) {
		r.TB = t
		ended := make(chan struct{})
		go func() { // use a separate goroutine, since Skip exits the goroutine that calls it
			defer close(ended)
			run(r)
		}()
		<-ended
		time.Sleep(time.Minute) // wait for any calls that a planted bug left running
	})
	return r
}

func TestPlantedMistakesOfStores(t *testing.T) {
	for id, rule := range suite.StoreRules() {
		if len(storeMistakes[id]) == 0 {
			t.Errorf("no mistake is planted that case %s must find", id)
		}
		for _, m := range storeMistakes[id] {
			r := recordRun(t, func(t testing.TB) { suite.Check(t, casHarness(m), id) })
			if !strings.HasPrefix(r.firstFailure, "broken rule "+id+": "+rule) {
				t.Errorf("case %s does not name its rule for the mistake %q\n%s", id, m, r)
			}
		}
	}
}

func TestVersionsOf16BitsFailOnAFastStore(t *testing.T) {
	effort.Full(t, "65,537 writes")
	r := recordRun(t, func(t testing.TB) { suite.Check(t, casHarness("has 65,536 versions"), "store/many-writes") })
	if !strings.Contains(r.String(), "write 65537 has the version") {
		t.Error(r)
	}
}

func TestStoreThatHashesKeysFails(t *testing.T) {
	if r := recordCase(t, casHarness("names records by CRC-32"), "keys/collisions"); !strings.Contains(r.String(), "These keys collide under CRC-32") {
		t.Errorf("it does not name the hash\n%s", r)
	}
}

func TestSoundStoresPass(t *testing.T) {
	for _, kind := range []casMistake{"", "is no Pager, and uses Scan", "has a coarse clock", "has no clock"} {
		for id := range suite.StoreRules() {
			r := recordRun(t, func(t testing.TB) { suite.Check(t, casHarness(kind), id) })
			if r.failed || r.skipped && (kind == "" || !strings.HasPrefix(r.String(), "not offered")) {
				t.Errorf("case %s on a store that %q:\n%s", id, kind, r)
			}
		}
	}
}

// A harness that can't end one client alone must neither fail the store, nor let it pass.
func TestRecordsAreNotCheckedUnlessAPeerCanEnd(t *testing.T) {
	sound := casHarness("")
	for name, peer := range map[string]func(testing.TB, backend.Backend) backend.Backend{
		"no peer": nil,
		"a peer that needs a particular t": func(t testing.TB, b backend.Backend) backend.Backend {
			return sound.Peer(t.(*recorder), b)
		},
		"a peer that finds its store by t": func(peerT testing.TB, b backend.Backend) backend.Backend {
			if _, same := peerT.(*recorder); same {
				return sound.Peer(peerT, b)
			}
			return sound.New(peerT)
		},
		"a peer that empties the store": func(t testing.TB, b backend.Backend) backend.Backend {
			s := b.(casLayer).store
			t.Cleanup(func() { s.withLock(func() { clear(s.rows) }) })
			return sound.Peer(t, b)
		},
	} {
		h := sound
		h.Peer = peer
		r := recordRun(t, func(t testing.TB) { suite.Check(t, h, "store/outlives") })
		if r.failed || !strings.HasPrefix(r.String(), "not checked: ") {
			t.Errorf("with %s, want the case not checked\n%s", name, r)
		}
	}
}

const storeGuestEnv = "DISTMUTEX_CONFORMANCE_STORE"

func TestRunOfABrokenStore(t *testing.T) {
	if m, ok := os.LookupEnv(storeGuestEnv); ok {
		m, checks := strings.CutSuffix(m, " and New checks")
		h := casHarness(casMistake(m))
		if open := h.New; checks {
			h.New = func(t testing.TB) backend.Backend {
				b := open(t)
				if err := b.(casLayer).Backend.(*cas.Backend).Check(context.Background()); err != nil {
					t.Fatal(err)
				}
				return b
			}
		}
		suite.Run(t, h)
		return
	}
	for m, once := range map[string][]string{
		"returns the database's error for a duplicate":                {"duplicate key", "broken rule"},
		"returns the database's error for a duplicate and New checks": {"duplicate key", "ErrConflict", "nothing was checked"},
		"has a Check that fails":                                      {"forbidden"},
		"Delete reports no conflict":                                  {"broken rule store/delete-version", "on selftest_test.casPager:", "the contract is BROKEN"},
	} {
		cmd := exec.Command(os.Args[0], "-test.run=^TestRunOfABrokenStore$")
		cmd.Env = append(os.Environ(), storeGuestEnv+"="+m)
		out, err := cmd.CombinedOutput()
		for _, text := range once {
			if n := strings.Count(string(out), text); n != 1 || err == nil || len(out) > 10_000 {
				t.Fatalf("%s: %v, %d bytes and %d times %q; want a short failure that says it once\n%.10000s", m, err, len(out), n, text, out)
			}
		}
	}
}
