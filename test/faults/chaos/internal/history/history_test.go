package history_test

import (
	"bytes"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/distmutex/distmutex/test/faults/chaos/internal/history"
)

// releasedHold returns a hold that was requested, granted and released at the given times.
func releasedHold(id string, token, invoked, returned, released int64) history.Hold {
	return history.Hold{
		ID: id, Key: "k", Token: token, Invoked: invoked, Returned: returned, Until: returned + 1000,
		Released: released, Done: released + 5, Outcome: "ok",
	}
}

func TestGoodHistoriesPass(t *testing.T) {
	lapsed := releasedHold("b/0", 2, 5, 120, 0)
	lapsed.Done, lapsed.Until = 0, 500
	killed := releasedHold("c/0", 3, 30, 510, 0)
	killed.Done, killed.Killed = 0, 600
	all := []history.Hold{releasedHold("a/0", 1, 0, 10, 100), lapsed, killed, releasedHold("d/0", 7, 40, 601, 900), {ID: "e/0", Key: "k", Invoked: 3, Refused: "held"}}
	if vs := history.TwoHolders(all); len(vs) > 0 {
		t.Error(vs)
	}
	if vs := history.CheckTokens(all); len(vs) > 0 {
		t.Error(vs)
	}
	if vs := history.CheckValidity(all); len(vs) > 0 {
		t.Error(vs)
	}
	if vs, n := history.CheckLinearizable(all, true); len(vs) > 0 || n == 0 {
		t.Error(n, vs)
	}
}

// Each history contains one deliberate violation. The checks must report exactly that violation.
func TestViolationsAreFound(t *testing.T) {
	overrun := releasedHold("a/0", 1, 0, 10, 100)
	overrun.Believed = overrun.Until + 1
	for law, all := range map[string][]history.Hold{
		history.HoldsOverlap: {releasedHold("a/0", 1, 0, 10, 100), releasedHold("b/0", 2, 5, 99, 200)},
		history.TokenFell:    {releasedHold("a/0", 2, 0, 10, 20), releasedHold("b/0", 1, 30, 40, 50)},
		history.TokenTwice:   {releasedHold("a/0", 2, 0, 10, 20), releasedHold("b/0", 2, 5, 40, 50)},
		history.ToldTooLate:  {overrun},
	} {
		var found []string
		for _, vs := range [][]history.Violation{history.TwoHolders(all), history.CheckTokens(all), history.CheckValidity(all)} {
			for _, v := range vs {
				found = append(found, v.Law)
			}
		}
		if fmt.Sprint(found) != fmt.Sprint([]string{law}) {
			t.Errorf("got %q, want %q", found, law)
		}
		if linear, _ := history.CheckLinearizable(all, true); (law != history.ToldTooLate) != (len(linear) == 1) {
			t.Errorf("%s: porcupine found %v", law, linear)
		}
	}
	if linear, _ := history.CheckLinearizable([]history.Hold{releasedHold("a/0", 0, 0, 10, 20), releasedHold("b/0", 0, 30, 40, 50)}, false); len(linear) > 0 {
		t.Errorf("a lock without tokens: %v", linear)
	}
	// Process a was stopped just as it got the grant, and logged the grant only after process b had
	// held the lock. That is not a violation.
	if linear, _ := history.CheckLinearizable([]history.Hold{releasedHold("a/0", 1, 0, 100, 50), releasedHold("b/0", 2, 60, 70, 80)}, true); len(linear) > 0 {
		t.Errorf("told after the end of validity: %v", linear)
	}
}

func TestLogIsReadBack(t *testing.T) {
	var text bytes.Buffer
	clock := history.NewClock()
	log := history.NewLog(&text, clock)
	until := clock.Of(func() time.Time { return time.Now().Add(time.Second) })
	log.Add(history.Invoke, "c1.2/0.0", "k")
	log.Add(history.Grant, "c1.2/0.0", 7, until)
	log.Add(history.Believe, "c1.2/0.0", until+1)
	log.Add(history.Release, "c1.2/0.0", until+2)
	log.Add(history.Done, "c1.2/0.0", "ok")
	log.Add(history.Invoke, "c1.2/0.1", "k")
	log.Add(history.Refuse, "c1.2/0.1", "held")
	text.WriteString("123 gra") // a killed process leaves an incomplete line
	all, err := history.Read(&text)
	if err != nil || len(all) != 2 {
		t.Fatal(all, err)
	}
	h := all[0]
	if h.Token != 7 || h.Until != until+2 || h.Client() != "c1.2" || h.Worker() != "c1/0" || h.Outcome != "ok" || !h.Granted() || h.End() != h.Released {
		t.Errorf("%+v", h)
	}
	if all[1].Refused != "held" || all[1].Granted() {
		t.Errorf("%+v", all[1])
	}
	for _, bad := range []string{"1 grant a 1 2\n", "x invoke a k\n", "1 invoke a k\n2 guess a k\n", "1 2\n"} {
		if _, err := history.Read(strings.NewReader(bad)); err == nil {
			t.Errorf("accepted: %q", bad)
		}
	}
}

func TestPictureShowsWhatHappened(t *testing.T) {
	all := []history.Hold{releasedHold("a/0", 1, 0, 10, 100), releasedHold("b/0", 2, 5, 99, 200)}
	p := history.NewPicture(history.TwoHolders(all)[0], all, []history.Mark{{From: 50, To: 60, Label: "flushed nodes [2]"}})
	var text, page bytes.Buffer
	if err := p.Text(&text); err != nil {
		t.Fatal(err)
	}
	if err := p.HTML(&page); err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"HAS IT, token 2", "gives it up", "fault begins: flushed nodes [2]", history.HoldsOverlap} {
		if !strings.Contains(text.String(), want) {
			t.Errorf("the text does not say %q:\n%s", want, &text)
		}
	}
	if n := strings.Count(page.String(), "#c0392b"); n != 2 {
		t.Errorf("%d holds are red, want 2", n)
	}
}

// A hold expires and is released. The machine is then suspended, and the loss is logged afterwards
// with a later end of validity. That entry must not move the end of the hold.
func TestSuspendAfterReleaseDoesNotExtendHold(t *testing.T) {
	all, err := history.Read(strings.NewReader("1 invoke a k\n50 grant a 7 35\n54 release a 35\n199 lose a 174\n"))
	if err != nil || all[0].End() != 35 {
		t.Errorf("%+v, %v; want that it ended at 35", all, err)
	}
}
