package selftest_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// faultsTestedElsewhere maps mistakes to the tests that notice them. These mistakes can't be
// planted here, because no backend can make them alone, or they don't show from outside.
var faultsTestedElsewhere = map[string]string{
	"a quorum of half":                        "backend/quorum TestMajorityIsOfAllConfiguredNodes",
	"validity computed before a raise":        "mutex TestLockFailsIfItsGrantTakesLongerThanTheTerm",
	"no allowance for drift":                  "backend TestLeaseValidityEndsBeforeItsTerm",
	"an owner used for two attempts":          "mutex TestOwnersAreRandomAndForOneAttempt",
	"the token of one node":                   "backend/quorum TestTokenNeedsAMajorityOfTheConfiguredNodes",
	"a largest token that no majority has":    "backend/quorum TestTokenIsRaisedOnAMajority",
	"a raise on any majority":                 "backend/quorum TestTokenIsRaisedOnlyOnNodesThatGranted",
	"a late grant counted":                    "backend/quorum TestLateGrantAboveTheTokenDoesNotCount",
	"a loss that is told late, or never":      "mutex TestHoldIsLostInTimeThoughNoServerAnswers",
	"a cancel after Lock that ends the lease": "mutex TestCancelAfterLockChangesNothing",
	"waiting without a rest":                  "mutex TestWaitPolicyWithoutPausesCausesNoBusyLoop",
	"a restart judged by uptime alone":        "backend/redis/internal/guard TestJudgeFindsTheRemainingQuarantine",
	"a node that counts since it has data":    "backend/redis TestForgetfulNodeDoesNotCount",
	"a race on a handle (with -race)":         "mutex TestManyUnlocksOfOneHoldSendOneRelease",
	"no longest hold":                         "mutex TestMaxHoldBoundsAHoldThatIsRenewed",
}

func TestFaultsTestedElsewhereReferToExistingTests(t *testing.T) {
	for fault, test := range faultsTestedElsewhere {
		dir, name, _ := strings.Cut(test, " ")
		files, err := filepath.Glob(filepath.Join("../../..", filepath.FromSlash(dir), "*_test.go"))
		if err != nil {
			t.Fatal(err)
		}
		there := false
		for _, file := range files {
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			there = there || strings.Contains(string(text), "\nfunc "+name+"(")
		}
		if !there {
			t.Errorf("%s: there is no %s in %s", fault, name, dir)
		}
	}
}
