package compare_test

import (
	"path"
	"strings"
)

// pricesAgainst is the release with which the prices compare. They lapse with the next release, whose figures include them.
const pricesAgainst = "945bb77c"

// price is a figure that we have chosen to make worse.
type price struct {
	kinds  pattern
	figure figure
	worst  float64 // the worst value that is accepted
	reason string
}

var prices = []price{
	{"flood/cas", failed, 62, closesLate},
	{"flood/quorum", failed, 86, closesLate},
	{"stall/cas", failed, 83, closesLate},
	{"stall/quorum", failed, 86, closesLate},
	{"spell/quorum", failed, 10, "Calls wait for about a second while the limiter tries whether fewer requests are quicker. " +
		"Only that trial tells a slow store from a backlog."},
}

const closesLate = "The limiter closes only when a renewal is late, and until then calls time out in the store. " +
	"Closing sooner throttled stores that have room: see slow-writes, slow-keys and hanging."

// pattern selects kinds of load, as path.Match does.
type pattern string

func (p pattern) covers(kind string) bool {
	matches, _ := path.Match(string(p), kind) // a bad pattern covers nothing, which fails the test
	return matches
}

// acceptedFor returns the worst values that the prices allow a kind of load beside a release.
func acceptedFor(kind, release string) map[figure]float64 {
	accepted := make(map[figure]float64)
	for _, p := range prices {
		if p.kinds.covers(kind) && strings.HasPrefix(release, pricesAgainst) {
			accepted[p.figure] = p.worst
		}
	}
	return accepted
}
