package main

import (
	"slices"
	"sync"
	"time"
)

// tally counts what the callers of a load see. It is safe for concurrent use.
type tally struct {
	mu                sync.Mutex
	ratios            map[string]ratio // keyed by the name of the figure
	kept              []hold           // holds that should last until the load ends
	acquisitionCounts []int            // how often each contender got the lock
}

type ratio struct{ part, whole float64 }

func (t *tally) add(figure string, part, whole float64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.ratios == nil {
		t.ratios = make(map[string]ratio)
	}
	r := t.ratios[figure]
	t.ratios[figure] = ratio{r.part + part, r.whole + whole}
}

func (t *tally) addOutcome(figure string, err error) {
	if err != nil {
		t.add(figure, 1, 1)
	} else {
		t.add(figure, 0, 1)
	}
}

// recordCall counts a call that should succeed.
func (t *tally) recordCall(err error) { t.addOutcome("failed", err) }

// recordHold records whether a hold was lost before its work ended.
func (t *tally) recordHold(h hold) { t.addOutcome("lost", h.Err()) }

// addAvailableTime adds to the time for which a contended lock could be in use.
func (t *tally) addAvailableTime(d time.Duration) { t.add("use", 0, d.Seconds()) }

// addUsedTime adds to the time for which a contended lock was in use.
func (t *tally) addUsedTime(d time.Duration) { t.add("use", d.Seconds(), 0) }

// trackUntilEnd notes a hold that should last until the end of the load.
func (t *tally) trackUntilEnd(h hold) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.kept = append(t.kept, h)
}

// recordAcquisitionCount records how many times one contender got the lock.
func (t *tally) recordAcquisitionCount(turns int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.acquisitionCounts = append(t.acquisitionCounts, turns)
}

// figures returns the percentages that apply to the load. It is called once, when all callers have
// ended.
func (t *tally) figures() map[string]float64 {
	for _, h := range t.kept {
		t.recordHold(h)
	}
	for _, turns := range t.acquisitionCounts {
		t.add("share", float64(slices.Min(t.acquisitionCounts)), float64(turns))
	}
	figures := make(map[string]float64)
	for name, r := range t.ratios {
		if r.whole > 0 {
			figures[name] = 100 * r.part / r.whole
		}
	}
	return figures
}
