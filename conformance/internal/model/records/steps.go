// Package records compares a cas.Store with a model of its contract: a map from keys to records.
//
// A sequence makes one call at a time through two clients, on two keys of its own. It keeps every
// Entry that it gets, and checks at the end that the Entry's Data has not changed.
package records

import (
	"math/rand/v2"
	"slices"
	"time"

	"github.com/distmutex/distmutex/conformance/internal/model"
)

type action int

const (
	get action = iota
	swap
	swapEntry
	remove
	removeBatch
	scan
	page
	pause
)

// versionChoice selects the expected version that a conditional write passes.
type versionChoice int

const (
	presentVersion versionChoice = iota
	previousVersion
	firstVersion
	noVersion
)

// Step is one call or pause. Fields that are left zero select an ordinary call. The player skips a
// step that the store does not support.
type Step struct {
	action  action
	key     int  // 0 or 1
	peer    bool // the step uses the second client
	version versionChoice
	owned   bool // the step writes the record of a held key
	padding int  // bytes that make the record longer
	pause   time.Duration
	repeat  model.Repeat
}

// Simplify returns copies of s, each with one option reset to its default.
func Simplify(s Step) []Step {
	return model.Without(s,
		func(s *Step) { s.repeat = model.Once },
		func(s *Step) { s.key = 0 },
		func(s *Step) { s.version = presentVersion },
		func(s *Step) { s.owned = false },
		func(s *Step) { s.padding = 0 },
		func(s *Step) { s.peer = false },
	)
}

// Generate returns a random sequence. Each has its own mix of actions.
func (c Config) Generate(r *rand.Rand) (steps []Step) {
	const length = 24
	actions := []action{get, get, swap, swap, swap}
	for _, a := range []action{get, swap, swapEntry, remove, removeBatch, scan, page, pause} {
		actions = append(actions, slices.Repeat([]action{a}, model.OneOf(r, 0, 1, 2))...)
	}
	for range length {
		steps = append(steps, Step{
			action:  model.OneOf(r, actions...),
			key:     model.OneOf(r, 0, 0, 1),
			peer:    r.IntN(2) == 0,
			version: model.OneOf(r, presentVersion, presentVersion, model.OneOf(r, previousVersion, firstVersion, noVersion)),
			owned:   r.IntN(2) == 0,
			padding: model.OneOf(r, 0, 0, r.IntN(100), r.IntN(maxPadding)),
			pause:   time.Duration(r.Int64N(int64(c.LongestPause))),
			repeat:  model.RandomRepeat(r),
		})
	}
	return append(steps, Step{action: get}, Step{action: get, key: 1, peer: true})
}
