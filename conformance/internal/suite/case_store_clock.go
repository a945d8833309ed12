package suite

import (
	"time"

	"github.com/distmutex/distmutex/backend"
	"github.com/distmutex/distmutex/backend/cas"
	"github.com/distmutex/distmutex/conformance/internal/model/records"
)

func (t *storeTrial) readClock(s cas.Store, key string) records.ClockReading {
	t.Helper()
	asked := time.Now()
	return records.ClockReading{Entry: t.mustGet(s, key), Asked: asked, Answered: time.Now()}
}

func storeClockBounds(t *storeTrial) {
	t.mustCreate(t.key)
	var all records.ClockReadings
	for i := range 12 { // read for more than a second, which is the tick of a coarse clock
		r := t.readClock([]cas.Store{t.mine, t.other}[i%2], []string{t.key, t.key, t.key + "'"}[i%3])
		if f := all.Judge(r); f != nil {
			t.failNow(f.Kind, "%s", f.Text)
		}
		if !r.Earliest.IsZero() {
			time.Sleep(110 * time.Millisecond)
		}
	}
}

// storeClockSource checks that Get reports the store's clock, not the client's. Delaying a Get's
// request must make the reported time later, but delaying its reply must not.
func storeClockSource(t *storeTrial) {
	before := t.readClock(t.other, t.key)
	delay := 400 * time.Millisecond
	if before.Width() < promptCallLimit { // add the clock's resolution, so the delay shows
		delay += before.Width().Truncate(time.Millisecond)
	}
	const own = "as if the client's clock was read"

	deliver := t.faults.start("the client's requests are held", t.h.Faults.Hold, t.b)
	var held records.ClockReading
	var err error
	answered := spawn(func() { held.Entry, err = t.mine.Get(t.ctx, t.key) })
	time.Sleep(delay)
	if isClosed(answered) && err == nil {
		t.harnessFailed("Faults.Hold does nothing, as a Get was answered")
	}
	deliver()
	if <-answered; err != nil {
		t.notChecked("a Get failed while it was held: " + err.Error())
	}
	if _, most := held.Since(before); most < delay-backend.Drift(delay) {
		t.timingFatalf("a Get whose request was held for %v has a clock at most %v after that of the Get before, %s", delay, most, own)
	}
	if held.Width() > before.Width()+delay/2 {
		t.timingFatalf("a Get whose request was held for %v has bounds that are %v apart, and the Get before %v, %s", delay, held.Width(), before.Width(), own)
	}

	restore := t.h.Faults.Slow(t.TB, unrecorded(t.b), delay)
	slow := func() records.ClockReading {
		defer restore()
		return t.readClock(t.mine, t.key)
	}()
	if slow.Answered.Sub(slow.Asked) < delay {
		t.harnessFailed("Faults.Slow does nothing, as a Get took less than %v", delay)
	}
	if _, most := t.readClock(t.other, t.key).Since(slow); most < delay-backend.Drift(delay) {
		t.timingFatalf("a Get whose answer was delayed by %v has a clock at most %v before that of the next Get, %s", delay, most, own)
	}
}

func storeClockMoves(t *storeTrial) {
	const by = 30 * time.Second // less than any Retain, so no record gets old enough to delete
	before := t.readClock(t.mine, t.key)
	t.h.Faults.MoveClock(t.TB, unrecorded(t.b), by)
	defer t.h.Faults.MoveClock(t.TB, unrecorded(t.b), -by)
	if _, most := t.readClock(t.mine, t.key).Since(before); most < by-backend.Drift(by) {
		t.Fatalf("the store's clock was set ahead by %v, but the bounds of Get advanced by at most %v", by, most)
	}
}
