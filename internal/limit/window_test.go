package limit

import "testing"

// sendRequests adds n requests to a window that has no others in flight, and returns the cohort of
// each.
func sendRequests(w *window, c Class, n int) (cohorts []*cohort) {
	for range n {
		cohorts = append(cohorts, w.add(c, w.countedRequests.total()+1))
	}
	return cohorts
}

func endPeriods(w *window, periods int, holdsBack bool) {
	for range periods {
		w.endPeriod(holdsBack)
	}
}

// answerRequest ends a request with an answer.
func answerRequest(w *window, c Class, of *cohort) {
	w.noteAnswer(c, of)
	w.remove(c, of)
}

// renewBehindBacklog sends a renewal behind many other requests, of which the store answers one in
// each period. It returns the number of periods until the window narrows (stateOnTrial), or zero if
// it stays open. It ends all requests before it returns.
func renewBehindBacklog(w *window) (periods int) {
	backlog := sendRequests(w, Ordinary, minOpenWindow)
	renewal := sendRequests(w, Renewal, 1)[0]
	defer func() {
		for _, c := range backlog {
			w.remove(Ordinary, c)
		}
		w.remove(Renewal, renewal)
	}()
	for periods = 1; periods < calmPeriodsToReopen; periods++ {
		answerRequest(w, Ordinary, backlog[0])
		backlog = backlog[1:]
		w.endPeriod(true)
		if w.state == stateOnTrial {
			return periods
		}
	}
	return 0
}

// newWindowOnTrial returns a window that a late renewal has just narrowed (stateOnTrial), with no
// requests in flight.
func newWindowOnTrial(t *testing.T) *window {
	t.Helper()
	w := new(window)
	if got := renewBehindBacklog(w); got != periodsUntilLate+1 {
		t.Errorf("got a trial after %d periods, want %d", got, periodsUntilLate+1)
	}
	wantSize(t, "when a renewal is late", w, trialWindowSize)
	return w
}

// newClosedWindow returns a closed window without requests.
func newClosedWindow(t *testing.T) *window {
	t.Helper()
	w := newWindowOnTrial(t)
	answerRequest(w, Ordinary, sendRequests(w, Ordinary, 1)[0])
	endPeriods(w, 1, true)
	wantSize(t, "after a quick answer", w, minClosedWindow)
	return w
}

func wantSize(t *testing.T, when string, w *window, want int) {
	t.Helper()
	if got := w.size(); got != want {
		t.Errorf("%s: got the size %d, want %d", when, got, want)
	}
}

func TestWindowStaysOpenUnlessBacklogDelaysRenewal(t *testing.T) {
	for name, load := range map[string]func(*window){
		"late calls": func(w *window) { sendRequests(w, Ordinary, minOpenWindow) },
		"no crowd":   func(w *window) { sendRequests(w, Renewal, minClosedWindow) },
		"overtaken renewals": func(w *window) {
			sendRequests(w, Renewal, minOpenWindow)
			w.noteAnswer(Ordinary, sendRequests(w, Ordinary, maxCohortSize)[maxCohortSize-1])
		},
	} {
		w := new(window)
		slow := sendRequests(w, Poll, periodsUntilLate+1)
		load(w)
		for _, c := range slow {
			answerRequest(w, Poll, c)
			w.endPeriod(true)
		}
		wantSize(t, name, w, minOpenWindow)
	}
}

func TestWindowStaysOpenWhileTheStorePauses(t *testing.T) {
	w := new(window)
	requests := sendRequests(w, Renewal, minOpenWindow)
	endPeriods(w, 1, true)
	answerRequest(w, Renewal, requests[0])
	endPeriods(w, periodsUntilLate+1, true)
	wantSize(t, "in the pause", w, minOpenWindow)
}

func TestWindowOpensIfClosingHasNotHelped(t *testing.T) {
	w := newClosedWindow(t)
	sendRequests(w, Ordinary, minClosedWindow)
	endPeriods(w, 2, true)
	wantSize(t, "after slow requests", w, trialWindowSize)
	sendRequests(w, Ordinary, trialWindowSize)
	endPeriods(w, 2, true)
	wantSize(t, "after slow baselines", w, minOpenWindow)
}

func TestWindowRemembersThatTheStoreIsSlow(t *testing.T) {
	const usual, extended = periodsUntilLate + 1, periodsUntilLate + 3
	for name, c := range map[string]struct {
		then func(*window)
		want int
	}{
		"nothing":         {func(*window) {}, extended},
		"a quick renewal": {func(w *window) { answerRequest(w, Renewal, sendRequests(w, Renewal, 1)[0]) }, usual},
		"a renewal that times out": {func(w *window) {
			renewal := sendRequests(w, Renewal, 1)[0]
			endPeriods(w, periodsUntilLate+1, false)
			w.noteFailedRenewal(renewal)
			w.remove(Renewal, renewal)
		}, usual},
	} {
		w := newWindowOnTrial(t)
		baseline := sendRequests(w, Ordinary, 1)[0]
		endPeriods(w, 2, true)
		answerRequest(w, Ordinary, baseline)
		wantSize(t, "after a slow answer", w, minOpenWindow)
		c.then(w)
		if got := renewBehindBacklog(w); got != c.want {
			t.Errorf("after %s: got the next trial after %d periods, want %d", name, got, c.want)
		}
	}
}

// Hung requests keep the number in flight high, so the limiter can't measure the store's latency
// under light load. The window must still leave stateOnTrial after an answer.
func TestWindowTrialEndsDespiteHungRequests(t *testing.T) {
	w := newWindowOnTrial(t)
	answerRequest(w, Ordinary, w.add(Ordinary, minOpenWindow))
	if w.state != stateClosed {
		t.Errorf("got the state %d after an answer, want a closed window that answers can widen", w.state)
	}
}

func TestWindowOpensWhenTheOverloadIsOver(t *testing.T) {
	w := newClosedWindow(t)
	endPeriods(w, 2*calmPeriodsToReopen, true)
	endPeriods(w, calmPeriodsToReopen-1, false)
	wantSize(t, "soon after requests have waited", w, minClosedWindow)
	endPeriods(w, 1, false)
	wantSize(t, "later", w, minOpenWindow)
	if !w.isIdle() {
		t.Error("the window is not at rest")
	}
}

func TestAnswersWidenTheWindow(t *testing.T) {
	const answers = 200
	for w, want := range map[*window]int{new(window): openGrowthFactor * answers, newClosedWindow(t): answers} {
		for _, c := range sendRequests(w, Ordinary, answers) {
			w.noteAnswer(Ordinary, c)
			w.remove(Ordinary, c)
		}
		wantSize(t, "after the answers", w, want)
		endPeriods(w, 1, false)
		wantSize(t, "a period later", w, want/2)
	}
}
