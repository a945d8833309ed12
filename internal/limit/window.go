package limit

import "slices"

// The sizes of an adaptive window. doc/dev/parts/limiter.md has the reasons.
const (
	openWindow   = 128 // the least size while it is open
	closedWindow = 8   // the least size while it is closed
	openGrowth   = 2   // an open window has room for this many times the recent answers
)

// openRenewals is the least room for renewals while the window is open. It is also the most that are sent to a
// store that does not answer.
const openRenewals = 2 * openWindow

// The times of an adaptive window, in periods.
const (
	lateAfter = 2  // a renewal is late, or the store is silent
	calmAfter = 32 // a closed window at which no request has had to wait opens
)

// maxCohort bounds the requests of a cohort. Within one, no request overtakes another.
const maxCohort = 16

// counts has a number of requests for each class.
type counts [classes]int

func (c *counts) total() (n int) {
	for _, ofClass := range c {
		n += ofClass
	}
	return n
}

// cohort is some requests in flight that were sent one after another, in one period.
type cohort struct {
	period   int
	requests counts
	crowded  bool // one of them was sent with more in flight than a closed window allows
	dropped  bool // they no longer count
}

// window decides how many requests an adaptive limiter sends, and which of those in flight count. It reads no
// clock, locks nothing and sends nothing.
//
// It is open as a rule. It closes when a renewal is late behind other requests, and opens again if requests
// are slow without those too, or when it has held none back for a while.
type window struct {
	period  int       // the number of the current one
	cohorts []*cohort // that count, oldest first
	counted counts    // the sum of those

	recent     int  // the answers so far, halved after each period
	answeredIn int  // the period of the last answer
	silent     bool // requests have stopped counting for lack of any answer, and none has come since

	closed bool
	busyIn int // the last period in which the window closed, or held a request back
}

// size returns the usual size of the window. Answers widen it, however long they took, so that it does not cap the
// throughput of a store that has room.
func (w *window) size() int {
	if w.closed {
		return max(closedWindow, w.recent)
	}
	return max(openWindow, openGrowth*w.recent)
}

// sizeFor returns the number of requests that may count when one of class c is sent.
func (w *window) sizeFor(c Class) int {
	switch {
	case c == Withdrawal:
		return w.size() / 2 // nobody waits for them, and they come in thousands
	case c == Renewal && !w.closed:
		return max(w.size(), openRenewals)
	}
	return w.size()
}

// add counts a request that is sent now. With it, inFlight requests are in flight.
func (w *window) add(c Class, inFlight int) *cohort {
	newest := w.cohortWithRoom()
	newest.requests[c]++
	newest.crowded = newest.crowded || inFlight > 2*closedWindow // renewals have a window of their own
	w.counted[c]++
	return newest
}

// cohortWithRoom returns the newest cohort, or begins one.
func (w *window) cohortWithRoom() *cohort {
	if n := len(w.cohorts); n > 0 {
		if newest := w.cohorts[n-1]; newest.period == w.period && newest.requests.total() < maxCohort {
			return newest
		}
	}
	begun := &cohort{period: w.period}
	w.cohorts = append(w.cohorts, begun)
	return begun
}

// remove ends a request, with or without an answer.
func (w *window) remove(c Class, from *cohort) {
	from.requests[c]--
	if !from.dropped {
		w.counted[c]--
	}
}

// noteAnswer notes that the store has answered a request of the cohort. The requests of earlier cohorts were
// overtaken, so they are in no queue that would delay a renewal. They hang, or their keys are slow.
func (w *window) noteAnswer(of *cohort) {
	w.recent++
	w.answeredIn = w.period
	w.silent = false
	for !of.dropped && w.cohorts[0] != of {
		w.dropOldest()
	}
}

// dropOldest stops counting the requests of the oldest cohort.
func (w *window) dropOldest() {
	oldest := w.cohorts[0]
	oldest.dropped = true
	for c, n := range oldest.requests {
		w.counted[c] -= n
	}
	w.cohorts = w.cohorts[1:]
}

// endPeriod opens or closes the window. holdsBack says whether requests are waiting for it.
func (w *window) endPeriod(holdsBack bool) {
	w.period++
	w.recent /= 2
	if holdsBack {
		w.busyIn = w.period
	}
	switch {
	case w.closed && slices.ContainsFunc(w.cohorts, w.isSlowWithoutCrowd):
		w.closed = false
	case slices.ContainsFunc(w.cohorts, w.hasLateRenewal):
		w.closed = true
		w.busyIn = w.period
		w.recent = 0 // so that the backlog drains
	case w.period-w.busyIn >= calmAfter:
		w.closed = false
	}

	// A store that is only behind keeps answering. But one silent shard can fill the window, and then
	// nothing would be sent that could overtake its requests.
	if w.period-w.answeredIn > lateAfter {
		for len(w.cohorts) > 0 && w.isLate(w.cohorts[0]) {
			w.silent = w.silent || w.cohorts[0].requests.total() > 0
			w.dropOldest()
		}
	}
}

func (w *window) isLate(c *cohort) bool { return w.period-c.period > lateAfter }

// hasLateRenewal reports whether a renewal of the cohort is late, and our other requests may be the cause.
func (w *window) hasLateRenewal(c *cohort) bool {
	return c.crowded && c.requests[Renewal] > 0 && w.isLate(c)
}

// isSlowWithoutCrowd reports whether a request of the cohort has taken a whole period, with few others in its way.
func (w *window) isSlowWithoutCrowd(c *cohort) bool {
	return !c.crowded && c.requests.total() > 0 && w.period-c.period > 1
}

// isAtRest reports whether the end of a period would change nothing.
func (w *window) isAtRest() bool { return !w.closed && w.recent == 0 && w.counted.total() == 0 }
