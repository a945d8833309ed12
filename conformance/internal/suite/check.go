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
	fencing needs = 1 << iota
	expiry
	waiting
	inspecting
	describing
	revoking
	transferring
	parking
	listing
	batching
	sharing
	counting   // it uses CutOff if the harness has that
	skipping   // it lets days pass, in virtual time or by MoveClock
	simulating // it runs only in virtual time
	lengthy    // it waits for many seconds, so in real time it runs beside the following groups
	alone      // it loads the store so much that no other case runs beside it
	rationed   // it adds depth to the other cases, so in real time it shares an allowance with its like
	exhausting // it uses up the tokens of a key, so an error is a right answer
	storing    // the backend is one of package cas; the next ones are of its store
	basic      // all later cases rely on the rule
	storeClock
	watching
	scanning
	paging
	enumerating // scanning or paging
	deleting    // singly or in batches
	batchDeleting
	entrySwapping
	losing
	losingAny
	holding
	delaying
	delayingAny
	slowing
	disconnecting
	denying
	cutting
	pausing
	sickness
	crashing
	forgetting
	clock
	faults = losing | losingAny | holding | delaying | delayingAny | slowing | disconnecting | denying | cutting |
		pausing | sickness | crashing | forgetting | clock
)
