package compare_test

import (
	"path"
	"strings"
)

// pricesAgainst is the release with which the prices compare. They lapse with the next release, whose figures include them.
const pricesAgainst = "f4833718"

// price is a figure that we have chosen to make worse.
type price struct {
	kinds  pattern
	figure figure
	worst  float64 // the worst value that is accepted
	reason string
}

var prices []price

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
