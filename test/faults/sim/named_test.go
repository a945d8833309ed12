package sim_test

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

const simDir = "test/faults/sim"

// namedSchedule pairs a deliberate bug with the test whose sequence of events exposes it. With the
// edits applied to the source, that test must fail and print wantOutput.
type namedSchedule struct {
	name, pkg, test, wantOutput string
	edits                       []edit
}

// namedSchedules lists the design flaws that doc/dev/background/cases.md explains, each with the
// test that exposes it. There is no entry for the rule that only a lock's owner can raise its
// token, because the nodes enforce that rule.
var namedSchedules = []namedSchedule{
	{"tokens without a raise", "backend/quorum", "TestTokenIsRaisedOnAMajority", "tokens 2, then", skipTokenRaise},
	{"a late grant counted low", "backend/quorum", "TestLateGrantAboveTheTokenDoesNotCount", "answered after", []edit{
		{quorumPkg, "r.has(isOK) && r.value.Token == s.token }", "r.has(isOK) && r.value.Token >= s.token }"},
		{quorumPkg.in("nextToken"), "r.value.Token <= s.token", "true"},
	}},
	{"a reader takes the largest token", "backend/quorum", "TestWriterTokenExceedsReaderTokenWhenNodesDisagree", "the writer has", []edit{
		{quorumPkg, "s.token = reachedByMajority(tokens, s.need)", "s.token = slices.Max(tokens)"},
	}},
	{"a reader's floor reaches the nodes", "backend/quorum", "TestReaderIsSharedOnlyIfANodeShares", "sign of a repair", []edit{
		{quorumPkg, "b.want.Token = 0", ""},
	}},
	{"readers are revoked with one token", "backend/quorum", "TestRevokeEndsReadersWhoseNodesDisagree", "Revoke: got", []edit{
		{quorumPkg, "own = before.Token", "_ = before.Token"},
	}},
	{"a quarantined node's free counts", "backend/quorum", "TestInspectTrustsQuarantinedNodeOnlyIfKeyIsHeld", "a valid hold", []edit{
		{quorumPkg.in("inspect"), "n.checkNoLeaseLost(ctx)", "nil"},
	}},
	{"a counter that was lost", "backend/quorum", "TestTokensIncreaseAfterNodeLosesData", "token ", []edit{
		{quorumPkg, "r.vote(r.admitted.acquire(", "r.want.Start = time.Time{}\nr.vote(r.admitted.acquire("},
	}},
	{"a clock jump", "backend/quorum", "TestTokensIncreaseOverAClockJump", "token ", slices.Concat(skipTokenRaise, []edit{
		{quorumPkg, "top = max(top, r.value.Token)", "top = r.value.Token"},
	})},
	{"a release overtakes its acquire", "backend/quorum", "TestReleaseDoesNotOvertakeItsAcquire", "hold a key after the release", noLines},
	{"an undecided batch counts as not sent", "backend/quorum", "TestUndecidedBatchIsReleasedIfNothingElseWasSent", "left a key behind", []edit{
		{quorumPkg, "if after == batch.Undecided {", "if false {"},
	}},

	{"a bare majority taken for a split vote", "backend/quorum", "TestLockHeldOnBareMajorityIsNotASplitVote", "want that another holds it", []edit{
		{quorumPkg, "s.countFunc(supports) >=", "s.countFunc(supports) >"},
	}},
	{"a refused connection that leads to no question who answers next", "backend/quorum", "TestOneServerHasOneVote", "want that the others can't be reached", []edit{
		{quorumPkg.in("runInSlot"), "nr.server.invalidate()", "if timedOut {\nnr.server.invalidate()\n}"},
	}},

	{"a majority of the nodes that granted", "backend/quorum", "TestTokenNeedsAMajorityOfTheConfiguredNodes", "want 10, then 11", countOnlyGrantingNodes},
	{"the same, where a third node stood there", simDir, "TestPlans/majority_of_the_granting", "tokens:", countOnlyGrantingNodes},
	{"a node stores the first token of a range", simDir, "TestPlans/range_of_tokens", "tokens:", []edit{
		{modelPkg, "l.startTerm(t, token)\nl.Holder = o", `	stored := token
	if l.Holder == o && l.Counter > 0 {
		stored = l.Counter
	}
	l.extend(t, stored)
	l.Holder = o
`},
	}},
	{"clients' clocks over a wiped minority", simDir, "TestPlans/fast_clock_and_a_wipe", "tokens:", skipClamp},
	{"clients' clocks over counters that ended", simDir, "TestPlans/fast_clock_and_ended_counters", "tokens:", skipClamp},
	{"a counter shortened from the release on", simDir, "TestPlans/token_ahead_of_a_shortened_counter", "tokens:", []edit{
		{modelPkg, "now+ahead+keep", "now+0*ahead+keep"},
	}},
	{"a counter that ends when the clock reaches it", simDir, "TestPlans/slow_clock_and_a_shortened_counter", "tokens:", []edit{
		{simPkg, "counterLifeAfterRelease = maxFloorDistance + ms", "counterLifeAfterRelease = ms"},
	}},
	{"a term from the answer, in a quorum", "backend/quorum", "TestRaisingTheTokenDoesNotExtendTheLease", "want no longer than", []edit{
		{quorumPkg, "terms = append(", "got.TTL = r.value.TTL + time.Since(want.Start)\nterms = append("},
	}},
	{"a repetition with a clock of its own", "retry", "TestRetriesKeepTheStartOfTheFirstAttempt", "has Start", []edit{
		{retryPkg, "err := call(l)", "l.Start = time.Now()\nerr := call(l)"},
	}},
	{"a repetition of what was given back", simDir, "TestPlans/slow_release", "protocol:", []edit{
		{retryPkg, "|| backend.IsDefinite(err) {", "|| backend.IsDefinite(err) && !errors.Is(err, backend.ErrHeld) {"},
	}},
	{"a repeated call is aimed anew", "backend/quorum", "TestRetriedAcquireReturnsSameToken", "late: token", []edit{
		{quorumPkg, "before.token >= want.Token", "false"},
	}},
	{"an acquire behind its release", simDir, "TestPlans/late_acquire", "quiet:", noTombstones},
	{"the same, and no tombstone", simDir, "TestPlans/late_acquire", "quiet:", []edit{
		{simPkg, "held.Token == 0 || d.doubts(o)", "held.Token == 0"},
	}},
}

// Edits that several schedules share.
var (
	skipTokenRaise = []edit{
		{quorumPkg, "b.raiseTokens()", ""},
		{quorumPkg, "r.has(isOK) && r.value.Token == s.token }", "r.has(isOK) }"},
	}
	countOnlyGrantingNodes = []edit{
		{quorumPkg, "b.raiseTokens()", "if !b.hasMajority() {\nb.raiseTokens()\n}"},
		{quorumPkg, "s.countFunc(s.grantedChosenToken) >= s.need", "s.countFunc(s.grantedChosenToken) >= s.count(isOK)/2+1"},
		{quorumPkg, "reachedByMajority(terms, s.need)", "reachedByMajority(terms, len(terms))"},
	}
	skipClamp    = []edit{{simPkg, "redismodel.Clamp(hint, Stamp(now), maxFloorDistance)", "hint"}}
	noLines      = []edit{{quorumPkg, "isDue := len(*line) == 0", "isDue := len(*line) >= 0"}}
	noTombstones = []edit{{modelPkg.in("Refuses"), "|| l.HasTombstone(o, now)", ""}}
)

// Each subtest compiles one deliberate bug into the code, and runs the test that is listed for it.
// That test must fail.
func TestNamedSchedules(t *testing.T) {
	skipUnlessLong(t)
	for _, s := range slices.Concat(namedSchedules, mutexNamedSchedules, unsimulatedFaults) {
		t.Run(s.name, func(t *testing.T) {
			t.Parallel()
			buildSlots <- struct{}{}
			defer func() { <-buildSlots }()
			binary := buildTestBinary(t, "named-"+strings.ReplaceAll(s.name, " ", "-"), overlayWith(t, s.edits), s.pkg)
			defer os.Remove(binary)
			// Set a timeout, since the deliberate bug may make the test hang.
			ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
			defer cancel()
			// Run the test several times. Some tests miss their bug once in seventy runs, depending
			// on the order of goroutines.
			cmd := exec.CommandContext(ctx, binary, "-test.v", "-test.count=4", "-test.failfast", "-test.run", "^"+strings.ReplaceAll(s.test, "/", "$/^")+"$")
			cmd.Dir = filepath.Join(rootDir, filepath.FromSlash(s.pkg))
			out, err := cmd.CombinedOutput()
			if err == nil || !strings.Contains(string(out), "--- FAIL: "+s.test) || !strings.Contains(string(out), s.wantOutput) {
				t.Errorf("%s does not notice it: %v\n%s", s.test, err, out[max(0, len(out)-4000):])
			}
		})
	}
}

// scriptMutants maps design flaws to the names of the mutations that introduce them into the Redis
// scripts. TestMutantsOfTheScriptsAreNoticed must have each of these mutations in its table.
var scriptMutants = map[string]string{
	"the last token of a range is not stored":  `a counter that is not stored"`,
	"a client's clock is not clamped":          `a client's clock that is believed"`,
	"a repetition does not renew":              `a repeat that does not renew"`,
	"a repetition moves the token":             `a token for each repeat"`,
	"an acquire is granted behind its release": `tombstones that are ignored"`,
	"there are no tombstones":                  `no tombstones"`,
}

func TestNamedSchedulesOfTheScripts(t *testing.T) {
	skipIfSingleSeed(t)
	text, err := os.ReadFile(filepath.Join(rootDir, "backend", "redis", "script_mutants_test.go"))
	if err != nil {
		t.Fatal(err)
	}
	for name, mutant := range scriptMutants {
		if !strings.Contains(string(text), mutant+":") {
			t.Errorf("%s: no mutant %s", name, mutant)
		}
	}
}
