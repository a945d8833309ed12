package selftest_test

import (
	"context"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/distmutex/distmutex/backend"
)

// A failure's history must show the harmful call, even if its owner never held the key.
func TestHistoryShowsTheCallThatDidTheHarm(t *testing.T) {
	t.Setenv("DISTMUTEX_CONFORMANCE_DIR", "") // keeps the line about a picture out of the output
	for id, harm := range map[string]string{
		"release/foreign": `client B +release +nil +A\n.*client C`,
		"cancel/race":     `client (\S+) +acquire for 20s +unknown \(deadline\) *\n.*client \S+ +release without a token +nil *\n.*acquire for 20s +held by another *$`,
	} {
		all := allPlantedFaults()
		p := all[slices.IndexFunc(all, func(p plantedFault) bool { return p.id == id })]
		r := recordCase(t, p.harness(), id)
		if !regexp.MustCompile(harm).MatchString(r.log[len(r.log)-1]) {
			t.Errorf("%s finds %s, but its history does not show %s\n%s", id, p.fault, harm, r)
		}
	}
}

func TestKeysThatCollideAreNamed(t *testing.T) {
	h := faultyHarness(func(f *faultyBackend) { f.rewriteKeys(strings.ToLower) })
	if r := recordCase(t, h, "keys/apart"); !regexp.MustCompile(`two keys are one lock: "(.*)a" and "(.*)A"`).MatchString(r.String()) {
		t.Errorf("keys a and A are one, and it says\n%s", r)
	}
}

func init() {
	guestHarnesses["grants every Wait"] = faultyHarness(func(f *faultyBackend) {
		f.wait = func(_ context.Context, want backend.Lease) (backend.Lease, error) {
			want.Token = 1
			return want, nil
		}
		f.release = func(context.Context, backend.Lease) error { return backend.ErrLost }
	})
}

// A failed Release ends the case, which must still report that the key had two holders.
func TestTwoHoldersAreReportedAfterAFailedRelease(t *testing.T) {
	h := guestHarnesses["grants every Wait"]
	if r := recordCase(t, h, "line/many"); strings.Count(r.String(), "two held the key at once") != 1 {
		t.Errorf("it does not report the two holders once\n%s", r)
	}
}

// The report blames the law that the failure's heading has named.
func TestLaterViolationLeavesTheBlamedLaw(t *testing.T) {
	out, _ := runCasesInChild(t, "/^line$/^many$", "grants every Wait")
	if !strings.Contains(out, "part of law 13, waking") || !strings.Contains(reportText(out), "BROKEN 13 waking") {
		t.Errorf("want law 13 in the heading and in the report\n%s", out)
	}
}
