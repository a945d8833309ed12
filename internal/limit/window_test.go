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

// closedByARenewal returns a closed window without requests.
func closedByARenewal(t *testing.T) *window {
	t.Helper()
	w := new(window)
	send(w, Ordinary, openWindow)
	send(w, Renewal, 1)
	pass(w, lateAfter, true)
	wantSize(t, "before the renewal is late", w, openWindow)
	pass(w, 1, true)
	wantSize(t, "when it is late", w, closedWindow)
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
			w.noteAnswer(send(w, Ordinary, 1)[0])
		},
	} {
		w := new(window)
		load(w)
		pass(w, lateAfter+1, true)
		wantSize(t, name, w, openWindow)
	}
}

func TestWindowOpensIfClosingHasNotHelped(t *testing.T) {
	w := closedByARenewal(t)
	send(w, Ordinary, closedWindow)
	pass(w, 2, true)
	wantSize(t, "after slow requests", w, openWindow)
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
			w.noteAnswer(c)
			w.remove(Ordinary, c)
		}
		wantSize(t, "after the answers", w, want)
		pass(w, 1, false)
		wantSize(t, "a period later", w, want/2)
	}
}
