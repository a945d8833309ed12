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

const here = "test/sim"

// schedule is a trace by which an earlier wording of the design broke, as a test.
// Planted with that wording, the test fails, and its output has the sign.
type schedule struct {
	name, pkg, test, sign string
	wording               []edit
}

// named are those that doc/dev/cases.md explains. That nobody is raised but the owner is
// up to the nodes, and has no wording here.
var named = []schedule{
	{"tokens without a raise", "backend/quorum", "TestTokenIsRaisedOnAMajority", "tokens 2, then", unraised},
	{"a late grant counted low", "backend/quorum", "TestLateGrantAboveTheTokenDoesNotCount", "answered after", []edit{
		{verdictGo, "r.has(isOK) && r.value.Token == s.token }", "r.has(isOK) && r.value.Token >= s.token }"},
		{verdictGo, "r.has(isOK) && r.value.Token <= s.token ||", "r.has(isOK) ||"},
	}},
	{"a reader takes the largest token", "backend/quorum", "TestWriterIsAboveAReaderWhoseNodesDisagree", "the writer has", []edit{
		{verdictGo, "s.token = onMajority(tokens, s.need)", "s.token = slices.Max(tokens)"},
	}},
	{"a reader's floor reaches the nodes", "backend/quorum", "TestReaderOnNodesThatDoNotShare", "sign of a repair", []edit{
		{acquireGo, "b.floor, b.want.Token = want.Token, 0", "b.floor = want.Token"},
	}},
	{"readers are revoked with one token", "backend/quorum", "TestRevokeEndsReadersWhoseNodesDisagree", "Revoke: got", []edit{
		{"backend/quorum/revoke.go", "own = before.Token", "_ = before.Token"},
	}},
	{"a quarantined node's free counts", "backend/quorum", "TestQuarantinedNodeIsEvidenceOnlyOfAHold", "a valid hold", []edit{
		{"backend/quorum/inspect.go", "		err = n.vouch(ctx)\n", ""},
	}},
	{"a counter that was lost", "backend/quorum", "TestTokensIncreaseOverANodeThatForgot", "token ", []edit{
		{acquireGo, "	got, err := nr.acquire(b.ctx, l, b.call)\n", "	l.Start = time.Time{}\n	got, err := nr.acquire(b.ctx, l, b.call)\n"},
	}},
	{"a clock jump", "backend/quorum", "TestTokensIncreaseOverAClockJump", "token ", slices.Concat(unraised, []edit{
		{verdictGo, "top = max(top, r.value.Token)", "top = r.value.Token"},
	})},
	{"a release overtakes its acquire", "backend/quorum", "TestReleaseComesBehindItsAcquire", "hold a key after the release", []edit{
		{orderGo, "		<-before\n", ""},
	}},

	{"a bare majority taken for a split vote", "backend/quorum", "TestBareMajorityIsAHolder", "want that another holds it", []edit{
		{verdictGo, "r.value.Token == token }) >= s.need", "r.value.Token == token }) > s.need"},
	}},
	{"a refused connection that leads to no question who answers next", "backend/quorum", "TestOneServerHasOneVote", "want that the others can't be reached", []edit{
		{"backend/quorum/node.go", "	nr.server.invalidate()\n", "	if timedOut {\n		nr.server.invalidate()\n	}\n"},
	}},

	{"a majority of the nodes that granted", "backend/quorum", "TestTokenNeedsAMajorityOfTheConfiguredNodes", "want 10, then 11", ofGranting},
	{"the same, where a third node stood there", here, "TestPlans/majority_of_the_granting", "tokens:", ofGranting},
	{"a node stores the first token of a range", here, "TestPlans/range_of_tokens", "tokens:", []edit{
		{modelGo, "	l.startTerm(t, token)\n	l.Holder = o\n", `	stored := token
	if l.Holder == o && l.Counter > 0 {
		stored = l.Counter
	}
	l.extend(t, stored)
	l.Holder = o
`},
	}},
	{"clients' clocks over a wiped minority", here, "TestPlans/fast_clock_and_a_wipe", "tokens:", unclamped},
	{"clients' clocks over counters that ended", here, "TestPlans/fast_clock_and_ended_counters", "tokens:", unclamped},
	{"a counter shortened from the release on", here, "TestPlans/token_ahead_of_a_shortened_counter", "tokens:", []edit{
		{modelGo, "now+ahead+keep", "now+0*ahead+keep"},
	}},
	{"a counter that ends when the clock reaches it", here, "TestPlans/slow_clock_and_a_shortened_counter", "tokens:", []edit{
		{"test/sim/plan.go", "keepCounter = reach + ms", "keepCounter = ms"},
	}},
	{"a floor that was handed out", "mutex", "TestRaiseAfterALossGivesNoTokens", "there in between", []edit{
		{keeperGo, "cmp.Or(got.First, got.Token)", "0"},
		acceptLateGrant,
	}},
	{"validity from the answer, after a raise", here, "TestPlans/pause_before_the_raise", "told:", fromAnswer},
	{"a term from the answer, in a quorum", "backend/quorum", "TestTermCountsFromTheFirstMessageThoughItIsRaised", "want no longer than", []edit{
		{verdictGo, "			terms = append(", "			got.TTL = r.value.TTL + time.Since(want.Start)\n			terms = append("},
	}},
	{"a renewed term from the answer", "mutex", "TestRenewedValidityCountsFromBeforeTheRequest", "want", []edit{
		{keeperGo, "	if e.renewed &&", "	if t.start.At = now.At; e.renewed &&"},
	}},
	{"a repetition with a clock of its own", "retry", "TestRepeatsKeepTheMomentOfTheCall", "has Start", []edit{
		{retryGo, "		if again, err := tries.note(", "		l.Start = time.Now()\n		if again, err := tries.note("},
	}},
	{"one owner for all attempts", "mutex", "TestOwnersAreRandomAndForOneAttempt", "an owner was used twice", []edit{
		{lockGo, "	c.want.Owner = c.s.ownerFor(c.key)\n	if c.s.waiter", "	if c.s.waiter"},
	}},
	{"a repetition of what was given back", here, "TestPlans/slow_release", "protocol:", []edit{
		{retryGo, "|| backend.IsDefinite(err) {", "|| backend.IsDefinite(err) && !errors.Is(err, backend.ErrHeld) {"},
	}},
	{"a repeated call is aimed anew", "backend/quorum", "TestRepeatHasTheFirstToken", "late: token", []edit{
		{acquireGo, "before.token >= want.Token) {", "before.token < 0) {"},
	}},
	{"an acquire behind its release", here, "TestPlans/late_acquire", "quiet:", noTombstones},
	{"the same, and no tombstone", here, "TestPlans/late_acquire", "quiet:", []edit{
		{"test/sim/driver.go", "held.Token == 0 || d.doubts(o)", "held.Token == 0"},
	}},

	{"boot time is ignored", here, "TestPlans/sleep_of_a_holder", "exclusion:", unslept},
	{"boot time is ignored in a hold", "mutex", "TestHoldEndsEarlierIfTheMachineSlept", "Until is", unslept},
	{"a sleep on the way of a grant", "mutex", "TestGrantIsRefusedIfTheMachineSleptTooLong", "locked; want an error", []edit{
		{attemptGo, "	t := term{lease: c.want, start: c.start}\n", "	t := term{lease: c.want, start: clock.Moment{At: c.start.At, Suspended: c.s.clock.Now().Suspended}}\n"},
	}},
	{"a sleep on the way of a renewal", "mutex", "TestRenewalDoesNotCoverASleepOnItsWay", "Until is", []edit{
		{keeperGo, "	if e.renewed &&", "	if t.start.Suspended = now.Suspended; e.renewed &&"},
	}},
	{"a sleep on the way of a grant that is to be kept", "mutex", "TestMinHoldRenewsATermOfWhichTheMachineSleptAway", "0 renewals", []edit{
		{termGo, "t.start.After(t.lease.TTL, now)", "t.start.At + t.lease.TTL"},
	}},
	{"a sleep before a lease is passed on", "mutex", "TestLeaseIsPassedOnWithItsSleeps", "Until is", []edit{
		{keeperGo, "	k.enter(held)\n", "	if k.enter(held); from == nil {\n		k.term.start.Suspended = now.Suspended\n	}\n"},
	}},
}

// slips are mistakes in package mutex that no simulated schedule shows.
var slips = []schedule{
	{"parks are repeated among the renewals", "test/interrupt", "TestParksDelayNoRenewal/quorum", "beside 2000 parks", []edit{
		{keeperGo, "k.s.repairs.Start(", "k.s.renewals.Start("},
	}},
	{"a renewal without an answer is taken not to have arrived", "mutex", "TestRenewalWithoutAnswerDoesNotOutlastMinHold", "not free", []edit{
		{keeperGo, "	if !backend.Unsent(err) {\n		e.longest", "	if err == nil {\n		e.longest"},
	}},
	{"an attempt overtakes the release of AsyncUnlock", "mutex", "TestAsyncUnlockRefusesNoCallOfItsSession/mutex", "try 2", []edit{
		{"mutex/async.go", "k := a.find(key); k != nil", "k := a.find(key); false"},
	}},
	{"an import counts validity from the reply", "mutex", "TestImportCountsValidityFromItsRequest", "valid for", []edit{
		{importGo, "			return c.acceptGrant(", "			got.Start = time.Now()\n			return c.acceptGrant("},
	}},
	{"Export does not wait for a renewal", "mutex", "TestExportAndRenewalsDoNotOverlap", "park overlaps", []edit{
		{keeperGo, "		if err := k.awaitTurn(ctx); err != nil {\n			return unanswered(\"export\"", "		if err := ctx.Err(); err != nil {\n			return unanswered(\"export\""},
	}},
	{"a renewal starts during Export", "mutex", "TestExportAndRenewalsDoNotOverlap", "renew overlaps", []edit{
		{keeperGo, "	_ = k.awaitTurn(context.Background())\n", ""},
	}},
	{"ErrHeld does not end an outage", "mutex", "TestAnswerEndsAnOutage/ErrHeld", "unavailable", []edit{
		{attemptGo, "		c.endOutage()\n", ""},
	}},
}

const retryGo = "retry/middleware.go"

// Wordings that more than one schedule is about.
var (
	unraised = []edit{
		{verdictGo, "r.has(isOK) && r.value.Token == s.token }", "r.has(isOK) }"},
	}
	ofGranting = []edit{
		{verdictGo, "s.countFunc(s.isAtToken) >= s.need", "s.countFunc(s.isAtToken) >= s.count(isOK)/2+1"},
		{verdictGo, "onMajority(terms, s.need)", "onMajority(terms, len(terms))"},
	}
	unclamped    = []edit{{nodeGo, "redismodel.Clamp(hint, Stamp(now), reach)", "hint"}}
	noTombstones = []edit{{modelGo, " || l.HasTombstone(o, now)", ""}}
	fromAnswer   = []edit{{lockGo, "	if got.Start.After(c.want.Start) {\n		got.Start = c.want.Start\n	}\n", "	got.Start = time.Now()\n"}}
	unslept      = []edit{{clockGo, "slept >= minSuspension {", "slept < 0 {"}}
)

// Each schedule notices the wording that broke.
func TestNamedSchedules(t *testing.T) {
	long(t)
	for _, s := range slices.Concat(named, slips) {
		t.Run(s.name, func(t *testing.T) {
			t.Parallel()
			builders <- struct{}{}
			defer func() { <-builders }()
			f := fault{edits: s.wording}
			binary := build(t, "named-"+strings.ReplaceAll(s.name, " ", "-"), f.plant(t), s.pkg)
			defer os.Remove(binary)
			ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute) // a fault may hang it
			defer cancel()
			// In some the order of goroutines hides the fault once in seventy times.
			cmd := exec.CommandContext(ctx, binary, "-test.v", "-test.count=4", "-test.failfast", "-test.run", "^"+strings.ReplaceAll(s.test, "/", "$/^")+"$")
			cmd.Dir = filepath.Join(root, filepath.FromSlash(s.pkg))
			out, err := cmd.CombinedOutput()
			if err == nil || !strings.Contains(string(out), "--- FAIL: "+s.test) || !strings.Contains(string(out), s.sign) {
				t.Errorf("%s does not notice it: %v\n%s", s.test, err, out[max(0, len(out)-4000):])
			}
		})
	}
}

// scripts are the same wordings in the scripts of a Redis server, and who plants
// them there: TestMutantsOfTheScriptsAreNoticed does if they are in its table.
var scripts = map[string]string{
	"the last token of a range is not stored":  `a counter that is not stored"`,
	"a client's clock is not clamped":          `a client's clock that is believed"`,
	"a repetition does not renew":              `a repeat that does not renew"`,
	"a repetition moves the token":             `a token for each repeat"`,
	"an acquire is granted behind its release": `tombstones that are ignored"`,
	"there are no tombstones":                  `no tombstones"`,
}

func TestNamedSchedulesOfTheScripts(t *testing.T) {
	alone(t)
	text, err := os.ReadFile(filepath.Join(root, "backend", "redis", "mutants_test.go"))
	if err != nil {
		t.Fatal(err)
	}
	for name, mutant := range scripts {
		if !strings.Contains(string(text), mutant+":") {
			t.Errorf("%s: no mutant %s", name, mutant)
		}
	}
}
