package interop

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
)

// referee checks mutual exclusion and fairness while several sides (client versions) contend for
// one lock. It knows which holders were told to unlock, so it detects a violation without relying
// on clocks.
type referee struct {
	fenced bool // tokens have to rise

	// gapLimit is the largest number of holds that other sides may get between two consecutive
	// holds of the same side.
	gapLimit int

	holder         string
	token          int64
	holds          int
	holdsBySide    map[string]int
	lastHoldBySide map[string]int
	longestGap     int
}

func newReferee(fenced bool, gapLimit int, sides ...string) *referee {
	r := &referee{fenced: fenced, gapLimit: gapLimit, holdsBySide: map[string]int{}, lastHoldBySide: map[string]int{}}
	for _, s := range sides {
		r.holdsBySide[s], r.lastHoldBySide[s] = 0, 0
	}
	return r
}

// recordHold is called when a worker reports that it has the lock. It returns the violation, if
// any.
func (r *referee) recordHold(side string, token int64) error {
	if r.holder != "" {
		return fmt.Errorf("%s has the lock, and so has %s", side, r.holder)
	}
	if r.fenced && token <= r.token {
		return fmt.Errorf("%s has token %d after %d", side, token, r.token)
	}
	r.holds++
	r.holdsBySide[side]++
	r.holder, r.token, r.lastHoldBySide[side] = side, token, r.holds
	for other, last := range r.lastHoldBySide {
		r.longestGap = max(r.longestGap, r.holds-last)
		if r.holds-last > r.gapLimit {
			return fmt.Errorf("%s starves: the others have had the lock %d times since", other, r.holds-last)
		}
	}
	return nil
}

// fewestHolds returns the smallest number of holds of any side.
func (r *referee) fewestHolds() int { return slices.Min(slices.Collect(maps.Values(r.holdsBySide))) }

// recordUnlock is called before the holder is told to unlock.
func (r *referee) recordUnlock() { r.holder = "" }

func TestRefereeDetectsEachViolation(t *testing.T) {
	for want, holds := range map[string][]string{
		"<nil>":                        {"a 1 unlocks", "b 2 unlocks", "b 4 unlocks", "a 5"},
		"b has the lock, and so has a": {"a 1", "b 2"},
		"a has token 3 after 3":        {"a 3 unlocks", "a 3"},
		"b starves":                    {"a 1 unlocks", "a 2 unlocks", "a 3"},
	} {
		r := newReferee(true, 2, "a", "b")
		var err error
		for _, h := range holds {
			if err != nil {
				t.Errorf("%v before %s", err, h)
			}
			var side, then string
			var token int64
			fmt.Sscan(h, &side, &token, &then)
			err = r.recordHold(side, token)
			if then == "unlocks" {
				r.recordUnlock()
			}
		}
		if got := fmt.Sprint(err); !strings.HasPrefix(got, want) {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
