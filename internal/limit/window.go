package limit

import "slices"

// The sizes of an adaptive window. doc/dev/parts/limiter.md has the reasons.
const (
	minOpenWindow   = 128
	minClosedWindow = 8

	// trialWindowSize is so small that even a small store serves that many requests at once.
	trialWindowSize = 4

	openGrowthFactor = 2 // an open window has room for this many times the recent answers
)

// openRenewalSlots is the least room for renewals while the window is open. It is also the most
// that are sent to a store that does not answer.
const openRenewalSlots = 2 * minOpenWindow

// The times of an adaptive window, in periods.
const (
	// latePeriods is how long it takes until a renewal counts as late, or the store as silent. A
	// slow store gets an allowance on top.
	latePeriods = 2

	// maxStoreDelay caps window.storeDelay, and so the allowance. A late renewal then still has
	// time for another try.
	maxStoreDelay = 3

	// calmPeriodsToReopen is how long no request must have waited before a closed window opens.
	calmPeriodsToReopen = 32
)

// maxCohortSize limits the requests in a cohort. Requests of the same cohort never count as
// overtaking each other.
const maxCohortSize = 16

// classCounts has a number of requests for each class.
type classCounts [numClasses]int

func (c *classCounts) total() (n int) {
	for _, ofClass := range c {
		n += ofClass
	}
	return n
}

// cohort is a group of requests in flight that were sent one after another, in one period.
type cohort struct {
	period   int
	requests classCounts

	// crowded is set if the requests were sent with more in flight than a closed window allows.
	crowded bool

	// isProbe is set if the requests were sent during a trial, after the earlier requests had ended
	// or stopped counting.
	isProbe bool

	dropped bool // the requests no longer count against the window
}

// windowState says how wide a window is.
type windowState uint8

const (
	stateOpen windowState = iota // the usual state

	// stateOnTrial follows a late renewal. Only a few requests are sent, to see whether the store
	// answers them quickly.
	stateOnTrial

	// stateClosed keeps the window narrow. The trial has not shown that the store itself is slow,
	// so our requests caused the delay.
	stateClosed
)

// window decides how many requests an adaptive limiter sends, and which requests in flight count
// against that number. It reads no clock, locks nothing and sends nothing.
//
// The window is usually open. It closes, which means that it narrows, when a renewal is late behind
// other requests. It opens again if requests are slow even without a backlog, or when no request
// has had to wait for a while. It remembers that the store is slow, so that the same delay does not
// close it again.
type window struct {
	period  int         // the number of the current period
	cohorts []*cohort   // the cohorts that count against the window, oldest first
	counted classCounts // the sum of the requests in cohorts

	// recentAnswers counts the answers. It is halved after each period, or less often on a slow
	// store.
	recentAnswers int

	lastAnswerPeriod int

	// silent is set when requests stop counting because the store answers nothing. The next answer
	// clears it.
	silent bool

	state          windowState
	lastBusyPeriod int // the last period in which a renewal was late, or the window held a request back
	storeDelay     int // the whole periods that the store takes without a backlog; usually zero
}

// size returns the usual size of the window. Answers widen it, however long they took, so that it
// does not cap the throughput of a store that has room.
func (w *window) size() int {
	switch w.state {
	case stateOnTrial:
		return trialWindowSize
	case stateClosed:
		return max(minClosedWindow, w.recentAnswers)
	}
	return max(minOpenWindow, openGrowthFactor*w.recentAnswers)
}

// sizeFor returns the size of the window that applies to a request of class c.
func (w *window) sizeFor(c Class) int {
	switch {
	case c == Withdrawal:
		return w.size() / 2 // nobody waits for withdrawals, and they come in thousands
	case c == Renewal && w.state == stateOpen:
		return max(w.size(), openRenewalSlots)
	}
	return w.size()
}

// hasEnoughPolls reports whether further polls would only lengthen the backlog of an overloaded
// store. Half of a closed window keeps the store busy, and a free lock then takes half as long as
// behind a full window. A few polls are always allowed, so that other requests can't starve them.
func (w *window) hasEnoughPolls() bool {
	isHalfFull := w.counted.total() >= max(w.size(), minOpenWindow)/2
	return w.state == stateClosed && isHalfFull && w.counted[Poll] >= minClosedWindow
}

// add counts a request that is sent now. inFlight is the number of requests in flight, including
// this request.
func (w *window) add(c Class, inFlight int) *cohort {
	crowded := inFlight > 2*minClosedWindow // renewals have a window of their own
	newest := w.cohortWithRoom(crowded)
	newest.requests[c]++
	w.counted[c]++
	return newest
}

// cohortWithRoom returns the newest cohort, or begins one.
func (w *window) cohortWithRoom(crowded bool) *cohort {
	if n := len(w.cohorts); n > 0 {
		newest := w.cohorts[n-1]
		if newest.period == w.period && newest.crowded == crowded && newest.requests.total() < maxCohortSize {
			return newest
		}
	}
	begun := &cohort{period: w.period, crowded: crowded}
	begun.isProbe = w.state == stateOnTrial && w.counted.total() < 2*minClosedWindow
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

// noteAnswer notes that the store has answered a request of the cohort, which may end a trial. The
// requests of earlier cohorts were overtaken, so they are in no queue that would delay a renewal.
// They hang, or their keys are slow.
func (w *window) noteAnswer(c Class, of *cohort) {
	took := w.wholePeriodsSince(of.period)
	if c == Renewal {
		// The renewal's time is rounded up here, so that one lucky answer does not reset
		// storeDelay.
		w.storeDelay = min(w.storeDelay, w.period-of.period)
		// While the store answered nothing, the renewal was not waiting for the requests before it.
		w.noteStoreDelay(min(took, w.wholePeriodsSince(w.lastAnswerPeriod)))
	}
	switch {
	case w.isSlowProbe(of):
		w.state = stateOpen
		w.noteStoreDelay(took)
	case of.isProbe && w.state == stateOnTrial:
		w.state = stateClosed
		// Forget the answers to the backlog, or they would widen the window and bring the backlog
		// back.
		w.recentAnswers = 0
	}

	w.recentAnswers++
	w.lastAnswerPeriod = w.period
	w.silent = false
	for !of.dropped && w.cohorts[0] != of {
		w.dropOldest()
	}
}

// noteStoreDelay records that a request took the given number of whole periods, although it did not
// wait behind other requests.
func (w *window) noteStoreDelay(periods int) {
	w.storeDelay = min(max(w.storeDelay, periods), maxStoreDelay)
}

// slowStoreExtraPeriods returns the periods by which a slow store stretches the times of an open window. It is
// generous, since storeDelay is rounded down and answers vary.
func (w *window) slowStoreExtraPeriods() int {
	if w.state != stateOpen {
		return 0
	}
	return 2 * w.storeDelay
}

// noteFailedRenewal records that a renewal of the cohort has ended without an answer. If it ran out
// of time, as at a quorum's NodeTimeout, the next renewal gets no allowance for a slow store.
func (w *window) noteFailedRenewal(of *cohort) {
	if w.wholePeriodsSince(of.period) >= latePeriods {
		w.storeDelay = 0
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
	if w.state != stateOnTrial && w.period%(1+w.slowStoreExtraPeriods()) == 0 {
		w.recentAnswers /= 2
	}
	if holdsBack {
		w.lastBusyPeriod = w.period
	}

	// If the store is silent, stop counting late requests. A store that is only behind keeps
	// answering. But one silent shard can fill the window, and then nothing would be sent that
	// could overtake its requests.
	if w.isLate(w.lastAnswerPeriod) {
		for len(w.cohorts) > 0 && w.isLate(w.cohorts[0].period) {
			w.silent = w.silent || w.cohorts[0].requests.total() > 0
			w.dropOldest()
		}
	}

	switch {
	case w.state != stateOpen && slices.ContainsFunc(w.cohorts, w.isSlowProbe):
		w.state = stateOpen
		w.noteStoreDelay(1)
	case w.state == stateClosed && slices.ContainsFunc(w.cohorts, w.isSlowUnderLightLoad):
		w.state = stateOnTrial
	case w.keepsAnswering() && slices.ContainsFunc(w.cohorts, w.hasLateRenewal):
		w.state = stateOnTrial
		w.lastBusyPeriod = w.period
	case w.period-w.lastBusyPeriod >= calmPeriodsToReopen:
		w.state = stateOpen
	}
}

// wholePeriodsSince returns the number of periods that lie between the given one and the current
// one.
func (w *window) wholePeriodsSince(period int) int { return max(w.period-period-1, 0) }

// keepsAnswering reports whether the store has answered in the last period, as one that works off a
// backlog does.
func (w *window) keepsAnswering() bool { return w.wholePeriodsSince(w.lastAnswerPeriod) == 0 }

// isLate reports whether a request that has waited since the given period is overdue.
func (w *window) isLate(since int) bool {
	return w.wholePeriodsSince(since) >= latePeriods+w.slowStoreExtraPeriods()
}

// hasLateRenewal reports whether a renewal of the cohort is late, and our other requests may be the
// cause.
func (w *window) hasLateRenewal(c *cohort) bool {
	return c.crowded && c.requests[Renewal] > 0 && w.isLate(c.period)
}

// isSlowUnderLightLoad reports whether a request of the cohort has taken a whole period, with few
// others in its way.
func (w *window) isSlowUnderLightLoad(c *cohort) bool {
	return !c.crowded && c.requests.total() > 0 && w.wholePeriodsSince(c.period) > 0
}

// isSlowProbe reports whether the cohort shows that the store is slow by itself.
func (w *window) isSlowProbe(c *cohort) bool { return c.isProbe && w.isSlowUnderLightLoad(c) }

// isIdle reports whether the end of a period would change nothing.
func (w *window) isIdle() bool {
	return w.state == stateOpen && w.recentAnswers == 0 && w.counted.total() == 0
}
