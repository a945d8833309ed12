package compare_test

import (
	"path"
	"strings"
)

// pricesAgainst is the release with which the prices compare. They lapse with the next release, whose figures include them.
const pricesAgainst = "6083a70f"

// price is a figure that we have chosen to make worse.
type price struct {
	kinds  string // a pattern for path.Match
	figure figure
	worst  float64 // the worst value that is accepted
	reason string
}

var prices = []price{
	{"workers/*", failed, 12, bothEnds},
	{"silent/memory", failed, 25, bothEnds},
	{"silent/quorum", failed, 50, bothEnds + " And the releases of calls that gave up take slots too: see flood/quorum."},
	{"exodus/cas", failed, 30, "Waiters that gave up leave the queues at the limiter's pace. All at once, they cost held locks: see flood/quorum."},
	{"pausing-loop/cas", share, 0, noPlace + " Here its rank ends when a later waiter is called."},
	{"pausing-loop/quorum", share, 0, noPlace + " Nodes in memory share no order, so it has no rank either."},
	{"pausing-writer/*", share, 3, noPlace + " So readers enter in a writer's pauses: see long-read."},
}

const (
	bothEnds = "The newest call takes turns with the oldest, which may wait twice as long. In order, a session did not recover: see hiccup."
	noPlace  = "A caller that backs off keeps no place in the store, since such places kept the lock idle: see crowd."
)

func (p price) covers(kind string) bool {
	matches, _ := path.Match(p.kinds, kind) // a bad pattern covers nothing, which fails the test
	return matches
}

// acceptedFor returns the worst values that the prices allow a kind of load beside a release.
func acceptedFor(kind, release string) map[figure]float64 {
	accepted := make(map[figure]float64)
	for _, p := range prices {
		if p.covers(kind) && strings.HasPrefix(release, pricesAgainst) {
			accepted[p.figure] = p.worst
		}
	}
	return accepted
}
