package limit

import "testing"

// send adds n requests to a window that has no others in flight, and returns the cohort of each.
func send(w *window, c Class, n int) (cohorts []*cohort) {
	for range n {
		cohorts = append(cohorts, w.add(c, w.counted.total()+1))
	}
	return cohorts
}

func pass(w *window, periods int, holdsBack bool) {
	for range periods {
		w.endPeriod(holdsBack)
	}
}

// answer ends a request with an answer.
func answer(w *window, c Class, of *cohort) {
	w.noteAnswer(c, of)
	w.remove(c, of)
}

// renewBehindBacklog sends a renewal after many other requests, of which the store answers one in each period.
// It returns the number of periods after which the window is on trial, or zero if it stays open for long.
// Then it ends all requests.
func renewBehindBacklog(w *window) (periods int) {
	backlog := send(w, Ordinary, openWindow)
	renewal := send(w, Renewal, 1)[0]
	defer func() {
		for _, c := range backlog {
			w.remove(Ordinary, c)
		}
		w.remove(Renewal, renewal)
	}()
	for periods = 1; periods < calmAfter; periods++ {
		answer(w, Ordinary, backlog[0])
		backlog = backlog[1:]
		w.endPeriod(true)
		if w.state == onTrial {
			return periods
		}
	}
	return 0
}

// onTrialByARenewal returns a window on trial, without requests.
func onTrialByARenewal(t *testing.T) *window {
	t.Helper()
	w := new(window)
	if got := renewBehindBacklog(w); got != lateAfter+1 {
		t.Errorf("got a trial after %d periods, want %d", got, lateAfter+1)
	}
	wantSize(t, "when a renewal is late", w, trialWindow)
	return w
}

// closedByARenewal returns a closed window without requests.
func closedByARenewal(t *testing.T) *window {
	t.Helper()
	w := onTrialByARenewal(t)
	answer(w, Ordinary, send(w, Ordinary, 1)[0])
	pass(w, 1, true)
	wantSize(t, "after a quick answer", w, closedWindow)
	return w
}

func wantSize(t *testing.T, when string, w *window, want int) {
	t.Helper()
	if got := w.size(); got != want {
		t.Errorf("%s: got the size %d, want %d", when, got, want)
	}
}

func TestWindowStaysOpenUnlessARenewalIsLateInACrowd(t *testing.T) {
	for name, load := range map[string]func(*window){
		"late calls": func(w *window) { send(w, Ordinary, openWindow) },
		"no crowd":   func(w *window) { send(w, Renewal, closedWindow) },
		"overtaken renewals": func(w *window) {
			send(w, Renewal, openWindow)
			w.noteAnswer(Ordinary, send(w, Ordinary, maxCohort)[maxCohort-1])
		},
	} {
		w := new(window)
		slow := send(w, Poll, lateAfter+1)
		load(w)
		for _, c := range slow {
			answer(w, Poll, c)
			w.endPeriod(true)
		}
		wantSize(t, name, w, openWindow)
	}
}

func TestWindowStaysOpenWhileTheStorePauses(t *testing.T) {
	w := new(window)
	requests := send(w, Renewal, openWindow)
	pass(w, 1, true)
	answer(w, Renewal, requests[0])
	pass(w, lateAfter+1, true)
	wantSize(t, "in the pause", w, openWindow)
}

func TestWindowOpensIfClosingHasNotHelped(t *testing.T) {
	w := closedByARenewal(t)
	send(w, Ordinary, closedWindow)
	pass(w, 2, true)
	wantSize(t, "after slow requests", w, trialWindow)
	send(w, Ordinary, trialWindow)
	pass(w, 2, true)
	wantSize(t, "after slow probes", w, openWindow)
}

func TestWindowRemembersThatTheStoreIsSlow(t *testing.T) {
	const usual, extended = lateAfter + 1, lateAfter + 3
	for name, c := range map[string]struct {
		then func(*window)
		want int
	}{
		"nothing":         {func(*window) {}, extended},
		"a quick renewal": {func(w *window) { answer(w, Renewal, send(w, Renewal, 1)[0]) }, usual},
		"a renewal that times out": {func(w *window) {
			renewal := send(w, Renewal, 1)[0]
			pass(w, lateAfter+1, false)
			w.noteFailedRenewal(renewal)
			w.remove(Renewal, renewal)
		}, usual},
	} {
		w := onTrialByARenewal(t)
		probe := send(w, Ordinary, 1)[0]
		pass(w, 2, true)
		answer(w, Ordinary, probe)
		wantSize(t, "after a slow answer", w, openWindow)
		c.then(w)
		if got := renewBehindBacklog(w); got != c.want {
			t.Errorf("after %s: got the next trial after %d periods, want %d", name, got, c.want)
		}
	}
}

// Requests that hang keep a crowd in flight, so no request can show that the store is slow by itself.
func TestTrialEndsBesideRequestsThatHang(t *testing.T) {
	w := onTrialByARenewal(t)
	answer(w, Ordinary, w.add(Ordinary, openWindow))
	if w.state != closed {
		t.Errorf("got the state %d after an answer, want a closed window that answers can widen", w.state)
	}
}

func TestWindowOpensWhenTheOverloadIsOver(t *testing.T) {
	w := closedByARenewal(t)
	pass(w, 2*calmAfter, true)
	pass(w, calmAfter-1, false)
	wantSize(t, "soon after requests have waited", w, closedWindow)
	pass(w, 1, false)
	wantSize(t, "later", w, openWindow)
	if !w.isAtRest() {
		t.Error("the window is not at rest")
	}
}

func TestAnswersWidenTheWindow(t *testing.T) {
	const answers = 200
	for w, want := range map[*window]int{new(window): openGrowth * answers, closedByARenewal(t): answers} {
		for _, c := range send(w, Ordinary, answers) {
			w.noteAnswer(Ordinary, c)
			w.remove(Ordinary, c)
		}
		wantSize(t, "after the answers", w, want)
		pass(w, 1, false)
		wantSize(t, "a period later", w, want/2)
	}
}
