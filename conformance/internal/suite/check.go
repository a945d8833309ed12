package suite

import (
	"fmt"

	"github.com/distmutex/distmutex/conformance/internal/report"
)

// check is one case of the suite.
type check struct {
	id   string // group/name
	law  int
	rule string // what is checked, in one sentence
	needs
	run func(*trial)
}

// These are the numbers of the laws that have cases. Package report lists all laws.
const (
	lawExclusion    = 1
	lawValidity     = 2
	lawOwnership    = 3
	lawRepetition   = 4
	lawTokens       = 5
	lawPromptCancel = 8
	lawLateRelease  = 9
	lawNoOrphans    = 10
	lawSickMinority = 11
	lawErrors       = 12
	lawWaking       = 13
	lawEndings      = 14
	lawInput        = 15
	lawSharing      = 16
)

// heading returns the first message that a failed case prints: its rule, law and seed.
func (c check) heading(law int, seed uint64) string {
	return fmt.Sprintf("broken rule %s: %s\npart of law %d, %s; seed %d\n"+
		"the seed does not repeat the timing of calls: to see a rare failure again, use -count=20",
		c.id, c.rule, law, report.LawName(law), seed)
}

// needs is a set of flags: what a case requires of the backend and harness, and how it is run.
type needs uint64

// needNothing is the empty set of needs.
const needNothing needs = 0

const (
	needTokens needs = 1 << iota
	needExpiry
	needWaiter
	needInspector
	needDescriber
	needRevoker
	needTransferrer
	needParker
	needLister
	needBatcher
	needReaders
	needPeer           // one client can't play both parts
	mayUseCutOff       // the case uses Faults.CutOff if the harness has it
	needTimeJump       // days pass, in virtual time or by MoveClock
	needTimeToWatch    // in real time the case takes long, so it runs only beside others, and not with -short
	runInBackground    // mostly sleeps, so on a real clock it runs alongside later groups
	runExclusively     // loads the store too much for other cases to run
	runWithinAllowance // an extra check; in real time, such cases share a timeAllowance
	exhaustsTokens     // a key runs out of tokens, so an error is a right answer
	needCASStore       // a backend of package cas; the next flags concern its store
	runFirst           // all later cases rely on the rule
	needStoreClock
	needWatcher
	needScanner
	needPager
	needScannerOrPager
	needDeleter // a Deleter or a BatchDeleter
	needBatchDeleter
	needEntrySwapper
	needLoseReply
	needLoseReplyAfter
	needHold
	needDelay
	needDelayAfter
	needSlow
	needDisconnect
	needDeny
	needCutOff
	needPause
	needMinority
	needCrash
	needForget
	needMoveClock
	needAnyFault = needLoseReply | needLoseReplyAfter | needHold | needDelay | needDelayAfter | needSlow | needDisconnect | needDeny | needCutOff |
		needPause | needMinority | needLeaseEndingFault
	needLeaseEndingFault = needCrash | needForget | needMoveClock
)
