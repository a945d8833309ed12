package suite

import (
	"fmt"

	"github.com/distmutex/distmutex/conformance/internal/report"
)

// check is one case.
type check struct {
	id   string // group/name
	law  int
	rule string // what is checked, in one sentence
	needs
	run func(*trial)
}

// heading is the first message of a case that has seen a law broken.
func (c check) heading(law int, seed uint64) string {
	return fmt.Sprintf("broken rule %s: %s\npart of law %d, %s; seed %d\n"+
		"the seed does not repeat the timing of calls: to see a rare failure again, use -count=20",
		c.id, c.rule, law, report.LawName(law), seed)
}

// needs is what a case asks of the backend.
type needs uint64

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
	mayUseCutOff       // it uses CutOff if the harness has that
	needTimeJump       // it lets days pass, in virtual time or by MoveClock
	needVirtualTime    // it runs only in virtual time
	runInBackground    // it waits for many seconds, so in real time it runs beside the following groups
	runExclusively     // it loads the store so much that no other case runs beside it
	runWithinAllowance // it adds depth to the other cases, so in real time it shares an allowance with its like
	exhaustsTokens     // it uses up the tokens of a key, so an error is a right answer
	needCASStore       // the backend is one of package cas; the next ones are of its store
	runFirst           // all later cases rely on the rule
	needStoreClock
	needWatcher
	needScanner
	needPager
	needScannerOrPager // scanning or paging
	needDeleter        // singly or in batches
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
		needPause | needMinority | needCrash | needForget | needMoveClock
)
